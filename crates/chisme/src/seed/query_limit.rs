//! Limits the DNS queries that a resolver has open, and with them its file descriptors.
//!
//! The limit is split into fixed shares, so that queries that get no answer delay only their own
//! kind. A query has at most two sockets, which makes 160 if all shares are in use:
//!
//! | queries | first server | second server | further servers |
//! |---|--:|--:|--:|
//! | host names, such as those of health checks (A and AAAA together) | 2 × 24 | 2 × 2 | 2 × 2 |
//! | seeds: A and SRV | 8 | 2 | 2 |
//! | seeds: AAAA, which some servers drop (RFC 4074) | 8 | 2 | 2 |

use hickory_resolver::proto::rr::RecordType;
use tokio::sync::{Semaphore, SemaphorePermit};

/// The shares of the first, the second and all further name servers.
const HOST_SHARES: [usize; 3] = [24, 2, 2];
const SEED_SHARES: [usize; 3] = [8, 2, 2];

/// The records to ask for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Wanted {
    /// For a seed: the records of one type.
    Seed(RecordType),
    /// For any other host: its A and AAAA records, both from the same server.
    Host,
}

#[derive(Debug)]
pub(super) struct QueryLimit {
    hosts: [Semaphore; 3],
    seeds: [Semaphore; 3],
    ipv6_seeds: [Semaphore; 3],
}

impl QueryLimit {
    pub(super) fn new() -> Self {
        Self {
            hosts: HOST_SHARES.map(Semaphore::new),
            seeds: SEED_SHARES.map(Semaphore::new),
            ipv6_seeds: SEED_SHARES.map(Semaphore::new),
        }
    }

    /// Waits until the name server at this position in the list may be queried. Cancel safe.
    pub(super) async fn acquire(&self, wanted: Wanted, position: usize) -> SemaphorePermit<'_> {
        let shares = match wanted {
            Wanted::Host => &self.hosts,
            Wanted::Seed(RecordType::AAAA) => &self.ipv6_seeds,
            Wanted::Seed(_) => &self.seeds,
        };
        let share = &shares[position.min(shares.len() - 1)];
        share.acquire().await.expect("the semaphore is never closed")
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tokio::time::timeout;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn each_kind_gets_its_share_while_the_others_are_full() {
        let limit = QueryLimit::new();
        let mut permits = Vec::new();
        let mut sockets = 0;
        for (wanted, shares, sockets_per_permit) in [
            (Wanted::Seed(RecordType::AAAA), SEED_SHARES, 2),
            (Wanted::Host, HOST_SHARES, 4),
            (Wanted::Seed(RecordType::A), SEED_SHARES, 2),
        ] {
            for (position, share) in [(9, shares[2]), (2, 0), (1, shares[1]), (0, shares[0])] {
                let before = permits.len();
                let wait = Duration::from_secs(1);
                while let Ok(permit) = timeout(wait, limit.acquire(wanted, position)).await {
                    permits.push(permit);
                    sockets += sockets_per_permit;
                }
                assert_eq!(permits.len() - before, share, "{wanted:?} to server {position}");
            }
        }
        assert_eq!(sockets, 160);
    }
}
