//! The addresses of a member, and whether they are reachable from this node.

use std::fmt;
use std::net::{IpAddr, SocketAddr, SocketAddrV4, SocketAddrV6};

use ipnet::IpNet;

use super::numbered;

/// The default UDP port of a node. If it is in use, the next 15 ports are tried.
pub const DEFAULT_PORT: u16 = 4747;

/// The number of ports, starting at [`DEFAULT_PORT`], that the nodes on one host use by default.
pub const PORT_SPAN: u16 = 16;

/// The maximum number of fallback addresses per member.
pub(crate) const MAX_EXTRA_ENDPOINTS: usize = 4;

/// The addresses of a member: an IPv4 address, an IPv6 address, or both, plus fallback addresses.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Endpoints {
    /// The first endpoint for peers with an IPv4 socket.
    pub v4: Option<SocketAddrV4>,
    /// The first endpoint for peers with an IPv6 socket.
    pub v6: Option<SocketAddrV6>,
    /// Fallback addresses, tried if `v4` and `v6` don't answer.
    pub(crate) fallbacks: [Option<SocketAddr>; MAX_EXTRA_ENDPOINTS],
}

impl Endpoints {
    /// Returns endpoints that consist of `addr`. An IPv4-mapped IPv6 address counts as IPv4.
    pub fn one(addr: SocketAddr) -> Self {
        let mut endpoints = Self::default();
        endpoints.set(addr);
        endpoints
    }

    /// Sets the first endpoint of the family of `addr`.
    pub fn set(&mut self, addr: SocketAddr) {
        match canonical(addr) {
            SocketAddr::V4(v4) => self.v4 = Some(v4),
            SocketAddr::V6(v6) => self.v6 = Some(SocketAddrV6::new(*v6.ip(), v6.port(), 0, 0)),
        }
    }

    /// Returns the first endpoint of the family of `addr`.
    pub fn of_family(&self, addr: SocketAddr) -> Option<SocketAddr> {
        if canonical(addr).is_ipv4() { self.v4.map(Into::into) } else { self.v6.map(Into::into) }
    }

    /// Returns the first endpoint of each family, IPv4 first.
    pub fn iter(&self) -> impl Iterator<Item = SocketAddr> + use<> {
        self.v4.map(SocketAddr::V4).into_iter().chain(self.v6.map(SocketAddr::V6))
    }

    /// Returns all endpoints: those of [`iter`](Self::iter), then the fallback addresses.
    pub fn all(&self) -> impl Iterator<Item = SocketAddr> + use<> {
        self.iter().chain(self.fallbacks.into_iter().flatten())
    }

    /// Returns whether `addr` is one of the endpoints.
    pub fn contains(&self, addr: SocketAddr) -> bool {
        let addr = canonical(addr);
        self.all().any(|known| known == addr)
    }

    /// Adds an endpoint after those that are known, if there is room.
    pub fn add(&mut self, addr: SocketAddr) {
        let addr = canonical(addr);
        if self.contains(addr) {
            return;
        }
        if self.of_family(addr).is_none() {
            return self.set(addr);
        }
        if let Some(free) = self.fallbacks.iter_mut().find(|slot| slot.is_none()) {
            *free = Some(addr);
        }
    }

    /// Appends a fallback address, even if it is the only one of its family. If the list is full,
    /// replaces the last entry.
    pub fn add_last(&mut self, addr: SocketAddr) {
        let addr = canonical(addr);
        if self.contains(addr) {
            return;
        }
        let free =
            self.fallbacks.iter().position(Option::is_none).unwrap_or(MAX_EXTRA_ENDPOINTS - 1);
        self.fallbacks[free] = Some(addr);
    }

    /// Makes an endpoint the first of its family. The previous first endpoint becomes a fallback
    /// address.
    pub fn prefer(&mut self, addr: SocketAddr) {
        let addr = canonical(addr);
        let old_first = self.of_family(addr);
        if old_first == Some(addr) {
            return;
        }
        let further = std::mem::take(&mut self.fallbacks);
        self.set(addr);
        for other in [old_first].into_iter().chain(further).flatten() {
            let has_room = self.fallbacks.iter().any(Option::is_none);
            if other != addr && has_room {
                self.add_last(other);
            }
        }
    }

    /// Moves `path` ahead of all other endpoints, regardless of address family.
    pub(crate) fn put_first(&mut self, path: SocketAddr) {
        self.prefer(path);
        if path.is_ipv6()
            && let Some(silent) = self.v4.take()
        {
            // The primary IPv4 address ranks above the IPv6 one, so demote it to a fallback.
            self.add_last(silent.into());
        }
    }

    /// Clears any primary endpoint that is a loopback address.
    pub(crate) fn drop_loopback(&mut self) {
        self.v4 = self.v4.filter(|addr| !addr.ip().is_loopback());
        self.v6 = self.v6.filter(|addr| !addr.ip().is_loopback());
    }

    /// Returns the position of `addr` in preference order, or `usize::MAX` if it isn't listed.
    pub(crate) fn rank(&self, addr: SocketAddr) -> usize {
        self.all().position(|known| known == addr).unwrap_or(usize::MAX)
    }

    /// Returns only the first endpoint of each family.
    pub(crate) const fn primaries(self) -> Self {
        Self { fallbacks: [None; MAX_EXTRA_ENDPOINTS], ..self }
    }

    /// Adopts the primary endpoints of `others`, demoting the current ones to fallbacks.
    pub(crate) fn set_primaries(&mut self, others: &Self) {
        for addr in others.iter() {
            if self.of_family(addr) != Some(addr) {
                self.prefer(addr);
            }
        }
    }

    /// Returns whether there are no endpoints.
    pub const fn is_empty(&self) -> bool {
        self.v4.is_none() && self.v6.is_none()
    }

    /// Returns whether there is at least one endpoint and all are valid unicast destinations.
    pub(crate) fn are_usable(&self) -> bool {
        !self.is_empty() && self.all().all(is_usable)
    }
}

impl fmt::Display for Endpoints {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let all: Vec<String> = self.iter().map(|addr| addr.to_string()).collect();
        f.write_str(&all.join(", "))
    }
}

/// Strips the IPv6 scope id and flow info, and converts an IPv4-mapped address to IPv4.
pub(crate) fn canonical(addr: SocketAddr) -> SocketAddr {
    SocketAddr::new(addr.ip().to_canonical(), addr.port())
}

/// Returns whether `ip` is in one of the given networks. An empty list allows every address.
pub fn is_allowed(ip: IpAddr, networks: &[IpNet]) -> bool {
    let ip = ip.to_canonical();
    networks.is_empty() || networks.iter().any(|network| network.contains(&ip))
}

/// Returns whether `addr` is a valid unicast destination.
pub(crate) fn is_usable(addr: SocketAddr) -> bool {
    if addr.port() == 0 {
        return false;
    }
    match addr.ip().to_canonical() {
        IpAddr::V4(ip) => !ip.is_unspecified() && !ip.is_multicast() && !ip.is_broadcast(),
        IpAddr::V6(ip) => !ip.is_unspecified() && !ip.is_multicast(),
    }
}

numbered! {
    /// Whether a member answers this node at the address at which its services are offered.
    ///
    /// Only members with services are checked. Each node has its own result, and does not spread
    /// it.
    #[derive(Default)]
    #[non_exhaustive]
    pub enum Reachability {
        /// The member has answered at the offered address, or it has only one address and no probe
        /// to that address has failed.
        #[default]
        Reachable = 0 "reachable",
        /// The member has several addresses, and none has answered yet. The offered address is a
        /// guess, but nothing suggests that the member is unreachable.
        Unverified = 1 "unverified",
        /// The member is up, but this node cannot reach it at any of its addresses.
        Unreachable = 2 "unreachable",
        /// The member has answered only at an IP address that it does not advertise, as behind a
        /// NAT. Its instances are in doubt until a test has found their address.
        Translated = 3 "translated",
        /// The member answers, but loses many more datagrams than this node's other peers. Its
        /// instances get requests only if most instances are lossy or slow.
        Lossy = 4 "lossy",
    }
}
