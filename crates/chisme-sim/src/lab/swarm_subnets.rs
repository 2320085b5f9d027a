//! Generates the subnets of random scenarios.
//!
//! Subnets use a separate random number stream, so that scenarios without subnets do not depend on them.

use rand::rngs::ChaCha8Rng;
use rand::{RngExt, SeedableRng};

use crate::scenario::Ranges;

/// One scenario in this number has subnets.
const ONE_IN: u32 = 4;

/// The random stream of subnets.
const SUBNETS: u64 = 1;

/// Subnets, and a fault that changes them. `LAST` stands for the last node, `OTHERS` for all others, and `ONE` for some node.
struct Template {
    tables: &'static str,
    fault: &'static str,
    /// Whether the fault ends after a while. All nodes reach each other during the fault, too.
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
    /// Their tables.
    pub(super) tables: String,
    /// A fault that changes them.
    pub(super) fault: String,
    /// Whether a virtual address leads to the seeds.
    pub(super) has_virtual_seed: bool,
}

/// Draws the subnets of a scenario with this number of nodes. Most scenarios have none.
pub(super) fn draw(seed: u64, nodes: usize, ranges: &Ranges) -> Option<Subnets> {
    let mut rng = ChaCha8Rng::seed_from_u64(seed);
    rng.set_stream(SUBNETS);
    if rng.random_range(0..ONE_IN) != 0 {
        return None;
    }
    let Template { tables, fault, has_end } = TEMPLATES[rng.random_range(0..TEMPLATES.len())];
    let last = nodes - 1;
    let one = format!("node[{}]", rng.random_range(1..last));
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
