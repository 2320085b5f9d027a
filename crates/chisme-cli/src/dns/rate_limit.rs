//! Response rate limiting: caps the bytes sent over UDP, where the source address of a query may be
//! spoofed.
//!
//! Over the limit, a query gets an empty, truncated response that is no larger than the query. A
//! spoofing victim thus receives no more than the attacker sends, and a real client retries over
//! TCP.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::time::{Duration, Instant};

/// How often the byte counts are reset.
const WINDOW: Duration = Duration::from_secs(1);

/// The maximum number of bytes sent to one address per window. This is enough for about 500 typical
/// responses.
const MAX_BYTES_PER_ADDRESS: usize = 64 * 1024;

/// The maximum number of bytes sent to all addresses per window. The per-address limit is not
/// enough, because an attacker can spoof every address in the victim's network.
const MAX_BYTES: usize = 1024 * 1024;

/// The maximum number of addresses that get full responses in a window.
const MAX_ADDRESSES: usize = 4096;

/// Counts the bytes sent in full responses during the current window.
pub(super) struct RateLimit {
    window_start: Instant,
    by_address: BTreeMap<IpAddr, usize>,
    total: usize,
}

impl RateLimit {
    pub(super) const fn new(now: Instant) -> Self {
        Self { window_start: now, by_address: BTreeMap::new(), total: 0 }
    }

    /// Returns whether `client` may get a full response.
    pub(super) fn allows(&mut self, client: IpAddr, now: Instant) -> bool {
        if now.duration_since(self.window_start) >= WINDOW {
            *self = Self::new(now);
        }
        if is_localhost(client) {
            return true;
        }
        if self.total >= MAX_BYTES {
            return false;
        }
        match self.by_address.get(&client) {
            Some(&bytes) => bytes < MAX_BYTES_PER_ADDRESS,
            None => self.by_address.len() < MAX_ADDRESSES,
        }
    }

    /// Charges a full response to `client`'s budget.
    pub(super) fn add(&mut self, client: IpAddr, bytes: usize) {
        if !is_localhost(client) {
            *self.by_address.entry(client).or_default() += bytes;
            self.total += bytes;
        }
    }
}

/// Returns whether `client` is localhost, which is exempt from the limit.
///
/// Other hosts cannot spoof this address. It may also belong to a local resolver that forwards
/// queries for many clients.
fn is_localhost(client: IpAddr) -> bool {
    client == Ipv4Addr::LOCALHOST || client == Ipv6Addr::LOCALHOST
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Simulates one query per entry in `clients`, each with a response of `size` bytes. Returns
    /// the total number of bytes that `limit` allows.
    fn flood(limit: &mut RateLimit, clients: &[IpAddr], size: usize, now: Instant) -> usize {
        let mut sent = 0;
        for &client in clients {
            if limit.allows(client, now) {
                limit.add(client, size);
                sent += size;
            }
        }
        sent
    }

    #[test]
    fn each_address_has_its_own_limit_for_each_second() {
        let now = Instant::now();
        let mut limit = RateLimit::new(now);
        let victim = [IpAddr::from([10, 0, 0, 1]); 1000];
        assert_eq!(flood(&mut limit, &victim, 1024, now), MAX_BYTES_PER_ADDRESS);
        assert!(limit.allows([10, 0, 0, 2].into(), now));
        assert_eq!(flood(&mut limit, &victim, 1024, now + WINDOW / 2), 0);
        assert_eq!(flood(&mut limit, &victim, 1024, now + WINDOW), MAX_BYTES_PER_ADDRESS);
    }

    #[test]
    fn spoofing_many_addresses_hits_the_global_limit() {
        let now = Instant::now();
        let network: Vec<IpAddr> = (0..100_000).map(|host| Ipv4Addr::from(host).into()).collect();
        assert_eq!(flood(&mut RateLimit::new(now), &network, 1024, now), MAX_BYTES);
        let mut limit = RateLimit::new(now);
        assert_eq!(flood(&mut limit, &network, 12, now), 12 * MAX_ADDRESSES);
        assert_eq!(flood(&mut limit, &[Ipv4Addr::LOCALHOST.into(); 1000], 1024, now), 1_024_000);
    }
}
