//! Network paths to members.

pub(crate) mod candidates; // lists the addresses to try
pub(crate) mod hints; // tells all members that a path is worth testing
pub(crate) mod loss; // finds the paths that lose much more than the others
pub(crate) mod mtu; // finds the largest datagram size that gets through
pub(crate) mod reachability; // tests at which addresses a member's services are reachable
pub(crate) mod validation; // finds the address at which a member answers

use std::time::Duration;

use rand::RngExt;

use crate::context::Context;

/// Returns a random delay of up to `per_member` for each up member. It spreads out a test that all
/// nodes start for the same reason, so that the member's load does not grow with the cluster.
fn spread(per_member: Duration, cx: &mut Context<'_>) -> Duration {
    let members = u32::try_from(cx.members.up()).unwrap_or(u32::MAX);
    per_member * cx.rng.random_range(0..=members)
}

fn times(period: Duration, count: usize) -> Duration {
    period.saturating_mul(u32::try_from(count).unwrap_or(u32::MAX))
}
