//! Linux's per-destination rate limit for ICMP errors: a burst of six, then one per second
//! (`icmp_ratelimit` in ip-sysctl, and `XRLIM_BURST_FACTOR` in `net/ipv4/inetpeer.c`).

use std::collections::BTreeMap;
use std::time::Duration;

use chisme_proto::Instant;

const INTERVAL: Duration = Duration::from_secs(1);
const BURST: u32 = 6;

/// One kernel's ICMP rate limiter, with a token bucket per destination.
#[derive(Debug, Default)]
pub(super) struct IcmpLimit {
    /// When each destination machine's bucket will be full again.
    full_at: BTreeMap<usize, Instant>,
}

impl IcmpLimit {
    /// Takes a token for an ICMP error to machine `to`. Returns `false` if the bucket is empty.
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
    fn allows_a_burst_of_six_then_one_per_second() {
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
