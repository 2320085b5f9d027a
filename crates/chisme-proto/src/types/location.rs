//! Where a service is: at its member's addresses, or at an address of its own.

use std::net::IpAddr;

use super::numbered;

/// Where callers reach a service.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Location {
    /// At these addresses of its member.
    Node(NodeAddresses),
    /// At this IP address or host name.
    Own(String),
}

numbered! {
    /// Which of its member's addresses a service is offered at.
    #[derive(Default)]
    pub enum NodeAddresses {
        /// One address of each IP family.
        #[default]
        All = 0 "all",
        /// Only the IPv4 address.
        Ipv4 = 1 "ipv4",
        /// Only the IPv6 address.
        Ipv6 = 2 "ipv6",
        /// Only one address, as in Consul: IPv4 if the caller can reach it, and otherwise IPv6.
        First = 3 "first",
    }
}

impl Location {
    /// Interprets an address that a user has given. A server that listens on `0.0.0.0` or `::` is
    /// at its member's addresses of that family.
    pub(crate) fn of_address(address: &str) -> Self {
        if address.is_empty() {
            return Self::Node(NodeAddresses::All);
        }
        match address.parse::<IpAddr>().map(|ip| ip.to_canonical()) {
            Ok(IpAddr::V4(ip)) if ip.is_unspecified() => Self::Node(NodeAddresses::Ipv4),
            Ok(IpAddr::V6(ip)) if ip.is_unspecified() => Self::Node(NodeAddresses::Ipv6),
            _ => Self::Own(address.to_owned()),
        }
    }

    /// Returns the choice among the member's addresses, or `None` for an address of its own.
    pub const fn node_addresses(&self) -> Option<NodeAddresses> {
        match self {
            Self::Node(addresses) => Some(*addresses),
            Self::Own(_) => None,
        }
    }
}

impl NodeAddresses {
    /// Selects from a member's addresses, of which IPv4 comes first.
    pub fn select(self, mut ips: Vec<IpAddr>) -> Vec<IpAddr> {
        match self {
            Self::All => {}
            Self::Ipv4 => ips.retain(IpAddr::is_ipv4),
            Self::Ipv6 => ips.retain(IpAddr::is_ipv6),
            Self::First => ips.truncate(1),
        }
        ips
    }
}
