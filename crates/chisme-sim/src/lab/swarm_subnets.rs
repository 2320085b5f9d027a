//! Generates subnets for random scenarios.
//!
//! Uses a separate RNG stream, so that changes here do not affect scenarios without subnets.

use rand::rngs::ChaCha8Rng;
use rand::{RngExt, SeedableRng};

use crate::scenario::Ranges;

/// One in this many scenarios has subnets.
const ONE_IN: u32 = 4;

/// The RNG stream for subnet generation.
const SUBNETS: u64 = 1;

/// A subnet layout and a fault to inject into it. `LAST` expands to the last node, `OTHERS` to all
/// other nodes, and `ONE` to a random node.
struct Template {
    tables: &'static str,
    fault: &'static str,
    /// Whether the fault gets a random duration. False for one-off faults such as a restart.
    has_end: bool,
}

const TEMPLATES: [Template; 7] = [
    Template {
        tables: "[[subnet]]\nname = 'one'\nnodes = 'all'\n[[subnet]]\nname = 'two'\nnodes = 'all'",
        fault: "subnet = { name = 'one', nodes = 'ONE', change = 'break' }",
        has_end: true,
    },
    Template {
        tables: "[[subnet]]\nname = 'one'\nnodes = 'all'\n[[subnet]]\nname = 'two'\nnodes = 'all'",
        fault: "subnet = { name = 'two', nodes = 'all', change = 'break' }",
        has_end: true,
    },
    Template {
        tables: "[[subnet]]\nname = 'v4'\nnodes = 'all'\n[[subnet]]\nname = 'v6'\nnodes = 'all'\nipv6 = true",
        fault: "subnet = { name = 'v4', nodes = 'ONE', change = 'firewall' }",
        has_end: true,
    },
    Template {
        tables: "[[subnet]]\nname = 'v4'\nnodes = 'all'\n[[subnet]]\nname = 'v6'\nnodes = 'all'\nipv6 = true",
        fault: "subnet = { name = 'v6', nodes = 'ONE', change = 'detach' }",
        has_end: true,
    },
    Template {
        tables: "[[subnet]]\nname = 'lan'\nnodes = 'all'\n[[subnet]]\nname = 'vpn'\nprivate = true\ndefault_route = true",
        fault: "subnet = { name = 'vpn', nodes = 'ONE', change = 'attach' }",
        has_end: true,
    },
    Template {
        tables: "[[subnet]]\nname = 'lan'\nnodes = 'OTHERS'\n[[subnet]]\nname = 'container'\nnodes = 'LAST'\nnat = { outside = 'lan' }",
        fault: "restart = { nodes = 'LAST', new_address = true }",
        has_end: false,
    },
    Template {
        tables: "[[subnet]]\nname = 'lan'\nnodes = 'OTHERS'\n[[subnet]]\nname = 'container'\nnodes = 'LAST'\nnat = { outside = 'lan', publish = true }",
        fault: "restart = { nodes = 'LAST', new_address = true }",
        has_end: false,
    },
];

/// The subnets of a random scenario.
pub(super) struct Subnets {
    /// The `[[subnet]]` tables, as TOML.
    pub(super) tables: String,
    /// The `[[fault]]` table, as TOML.
    pub(super) fault: String,
    /// Whether the seed nodes sit behind a load-balanced virtual address.
    pub(super) has_virtual_seed: bool,
}

/// Generates subnets for a cluster of size `nodes`. Returns `None` for most seeds.
pub(super) fn draw(seed: u64, nodes: usize, ranges: &Ranges) -> Option<Subnets> {
    let mut rng = ChaCha8Rng::seed_from_u64(seed);
    rng.set_stream(SUBNETS);
    if rng.random_range(0..ONE_IN) != 0 {
        return None;
    }
    let Template { tables, fault, has_end } = TEMPLATES[rng.random_range(0..TEMPLATES.len())];
    let last = nodes - 1;
    let one = format!("node[{}]", rng.random_range(1..last.max(2)));
    let tables = tables.replace("LAST", &format!("node[{last}]"));
    let tables = tables.replace("OTHERS", &format!("node[0..{last}]"));
    let fault = fault.replace("LAST", &format!("node[{last}]")).replace("ONE", &one);
    let begin = rng.random_range(0..=ranges.begin_within.as_secs());
    let mut fault = format!("[[fault]]\n{fault}\nat = '{begin}s'\n");
    if has_end {
        let longest = ranges.last_at_most.as_secs().max(1);
        fault += &format!("for = '{}s'\n", rng.random_range(1..=longest));
    }
    Some(Subnets { tables, fault, has_virtual_seed: rng.random_range(0..4) == 0 })
}
