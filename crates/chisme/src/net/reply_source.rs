//! Chooses the source address of replies: the local address to which the peer has sent its datagrams.
//!
//! On a multihomed host, the operating system would choose the source address from its routing
//! table. A NAT router drops such a reply, because it matches no known flow.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr, UdpSocket};
use std::time::{Duration, Instant};

/// The maximum number of peers. Beyond it, all are forgotten and learned again.
const MAX_PEERS: usize = 4_096;

/// How long an address counts after a peer has asked there. After half of it, the address is compared with the one that the
/// system would choose by then.
const ENTRY_TTL: Duration = Duration::from_secs(60);

#[derive(Debug, Default)]
pub(crate) struct ReplySources {
    /// The peer whose datagram is being handled, and the address of this host to which it was sent.
    current: Option<(SocketAddr, IpAddr)>,
    peers: BTreeMap<SocketAddr, Source>,
}

#[derive(Debug)]
struct Source {
    /// The address from which answers leave. None if the system chooses the right one anyway.
    ip: Option<IpAddr>,
    /// The address at which the peer has asked.
    asked: IpAddr,
    at: Instant,
}

impl ReplySources {
    /// A datagram has arrived. Only if the node answers it, its sender is remembered.
    pub(crate) const fn arrived(&mut self, from: SocketAddr, at: Option<IpAddr>) {
        self.current = match at {
            Some(at) => Some((from, at)),
            None => None,
        };
    }

    /// The datagram has been handled.
    pub(crate) const fn end_of_datagram(&mut self) {
        self.current = None;
    }

    /// Returns the address from which a datagram has to leave. None: the system chooses it.
    pub(crate) fn towards(&mut self, to: SocketAddr) -> Option<IpAddr> {
        let now = Instant::now();
        if let Some((from, asked)) = self.current
            && from == to
        {
            self.learn(from, asked, now);
        }
        let known = self.peers.get(&to)?;
        if now.duration_since(known.at) >= ENTRY_TTL {
            return None;
        }
        known.ip
    }

    /// Remembers at which address of this host a peer has asked.
    fn learn(&mut self, peer: SocketAddr, asked: IpAddr, now: Instant) {
        if let Some(known) = self.peers.get(&peer)
            && known.asked == asked
            && now.duration_since(known.at) < ENTRY_TTL / 2
        {
            return;
        }
        if self.peers.len() >= MAX_PEERS {
            self.peers.clear();
        }
        let ip = if default_source(peer) == Some(asked) { None } else { Some(asked) };
        self.peers.insert(peer, Source { ip, asked, at: now });
    }

    /// Forgets a peer, for example because this host has lost the address.
    pub(crate) fn forget(&mut self, peer: SocketAddr) {
        self.peers.remove(&peer);
    }
}

/// Returns the address that the system would choose.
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
    fn answer_leaves_from_the_address_that_was_asked() {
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
