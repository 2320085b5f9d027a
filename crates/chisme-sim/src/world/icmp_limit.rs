//! The rate limit that Linux applies to ICMP errors: six at once for each destination, and then one
//! a second (`icmp_ratelimit` in ip-sysctl, and `XRLIM_BURST_FACTOR` in `net/ipv4/inetpeer.c`).

use std::collections::BTreeMap;
use std::time::Duration;

use chisme_proto::Instant;

const INTERVAL: Duration = Duration::from_secs(1);
const BURST: u32 = 6;

/// The ICMP budget of one kernel.
#[derive(Debug, Default)]
pub(super) struct IcmpLimit {
    /// When the budget for each destination machine is full again.
    full_at: BTreeMap<usize, Instant>,
}

impl IcmpLimit {
    /// Takes one error from the budget for a machine. Returns false if the budget is exhausted.
    pub(super) fn allow(&mut self, to: usize, now: Instant) -> bool {
        let full_at = self.full_at.entry(to).or_insert(now);
        let next = now.max(*full_at) + INTERVAL;
        if next - now > INTERVAL * BURST {
            return false;
        }
        *full_at = next;
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn six_errors_pass_at_once_and_then_one_a_second() {
        let mut limit = IcmpLimit::default();
        for (to, millis, expected) in
            [(1, 0, 6), (1, 999, 0), (2, 999, 6), (1, 1_000, 1), (1, 3_000, 2), (1, 60_000, 6)]
        {
            let now = Instant::default() + Duration::from_millis(millis);
            let passed = (0..10).filter(|_| limit.allow(to, now)).count();
            assert_eq!(passed, expected, "to {to} at {millis} ms");
        }
    }
}
