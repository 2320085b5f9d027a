//! Makes replies come from the local address that the peer sent its datagram to.
//!
//! On a multihomed host, the operating system would choose the source address from its routing
//! table. A NAT router drops such a reply, because it matches no known flow.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr, UdpSocket};
use std::time::{Duration, Instant};

/// The maximum number of cached peers. At the limit, the cache is cleared.
const MAX_PEERS: usize = 4_096;

/// How long a cached source address stays valid. Once half of this time has elapsed, sending a
/// reply refreshes the entry and rechecks the kernel's default source address.
const ENTRY_TTL: Duration = Duration::from_secs(60);

#[derive(Debug, Default)]
pub(crate) struct ReplySources {
    /// The sender and local destination address of the datagram being handled.
    current: Option<(SocketAddr, IpAddr)>,
    peers: BTreeMap<SocketAddr, Source>,
}

#[derive(Debug)]
struct Source {
    /// The source address to set on replies. `None` if the kernel's default is already correct.
    ip: Option<IpAddr>,
    /// The local address that the peer sent its datagram to.
    local_ip: IpAddr,
    at: Instant,
}

impl ReplySources {
    /// Notes the sender and local destination of an incoming datagram. The sender is cached only if
    /// the node replies.
    pub(crate) const fn arrived(&mut self, from: SocketAddr, at: Option<IpAddr>) {
        self.current = match at {
            Some(at) => Some((from, at)),
            None => None,
        };
    }

    /// Marks the current datagram as handled, so that later sends do not count as replies.
    pub(crate) const fn end_of_datagram(&mut self) {
        self.current = None;
    }

    /// Returns the source address for a datagram to `to`, or `None` to let the kernel choose.
    pub(crate) fn towards(&mut self, to: SocketAddr) -> Option<IpAddr> {
        let now = Instant::now();
        if let Some((from, local_ip)) = self.current
            && from == to
        {
            self.learn(from, local_ip, now);
        }
        let known = self.peers.get(&to)?;
        if now.duration_since(known.at) >= ENTRY_TTL {
            return None;
        }
        known.ip
    }

    /// Records that `peer` reaches this host at the local address `local_ip`.
    fn learn(&mut self, peer: SocketAddr, local_ip: IpAddr, now: Instant) {
        if let Some(known) = self.peers.get(&peer)
            && known.local_ip == local_ip
            && now.duration_since(known.at) < ENTRY_TTL / 2
        {
            return;
        }
        if self.peers.len() >= MAX_PEERS {
            self.peers.clear();
        }
        let ip = if default_source(peer) == Some(local_ip) { None } else { Some(local_ip) };
        self.peers.insert(peer, Source { ip, local_ip, at: now });
    }

    /// Drops a peer's cached source address, for example because the host no longer has that
    /// address.
    pub(crate) fn forget(&mut self, peer: SocketAddr) {
        self.peers.remove(&peer);
    }
}

/// Returns the source address that the kernel would use to reach `to`.
fn default_source(to: SocketAddr) -> Option<IpAddr> {
    let any: SocketAddr = if to.is_ipv4() { "0.0.0.0:0" } else { "[::]:0" }.parse().ok()?;
    let socket = UdpSocket::bind(any).ok()?;
    socket.connect(to).ok()?;
    Some(socket.local_addr().ok()?.ip())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reply_source_matches_request_destination() {
        let peer: SocketAddr = "127.0.0.1:9".parse().expect("valid");
        let ip = |text: &str| text.parse::<IpAddr>().expect("valid");
        let mut sources = ReplySources::default();
        assert_eq!(sources.towards(peer), None);
        sources.arrived(peer, Some(ip("127.0.0.1")));
        assert_eq!(sources.towards(peer), None, "the system chooses it anyway");
        sources.arrived(peer, Some(ip("127.0.0.7")));
        assert_eq!(sources.towards(peer), Some(ip("127.0.0.7")));
        sources.arrived("127.0.0.1:10".parse().expect("valid"), Some(ip("127.0.0.8")));
        assert_eq!(sources.towards(peer), Some(ip("127.0.0.7")), "later datagrams, too");
        sources.forget(peer);
        assert_eq!(sources.towards(peer), None);
    }
}
