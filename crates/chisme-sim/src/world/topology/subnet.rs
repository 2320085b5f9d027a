//! Subnets, and the interfaces and NATs that attach machines to them.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::time::Duration;

use super::flows::{Ends, Flows};
use chisme_proto::{DEFAULT_PORT, Instant};

/// The host part of every machine's initial address in a private subnet.
const PRIVATE_HOST: u16 = 2;

#[derive(Clone, Debug)]
pub(crate) struct SubnetSettings {
    pub(crate) name: String,
    pub(crate) is_ipv6: bool,
    /// Whether each machine gets its own isolated copy of the subnet, with the same initial
    /// address.
    pub(crate) is_private: bool,
    /// Whether attached machines use this subnet for their default route.
    pub(crate) has_default_route: bool,
    /// If set, each attached machine reaches another subnet through its own NAT.
    pub(crate) nat: Option<NatSettings>,
}

impl SubnetSettings {
    /// Returns the settings of an IPv4 subnet in which all machines reach each other.
    pub(crate) fn shared(name: &str) -> Self {
        Self {
            name: name.to_owned(),
            is_ipv6: false,
            is_private: false,
            has_default_route: false,
            nat: None,
        }
    }
}

#[derive(Clone, Debug)]
pub(crate) struct NatSettings {
    /// The index of the external subnet.
    pub(crate) outside: usize,
    /// Whether the node's gossip port is forwarded from the external subnet.
    pub(crate) publishes: bool,
    /// The idle timeout for flows.
    pub(crate) flow_lifetime: Duration,
}

#[derive(Debug)]
pub(super) struct Subnet {
    /// The subnet's index, which determines its address prefix.
    number: u8,
    pub(super) settings: SubnetSettings,
    /// The number of addresses allocated so far.
    given: u16,
}

impl Subnet {
    pub(super) const fn new(number: u8, settings: SubnetSettings) -> Self {
        Self { number, settings, given: 0 }
    }

    /// Allocates an unused address. The exception is a machine's first address in a private subnet
    /// (`before` is `None`), which is the same for all machines.
    pub(super) fn next_address(&mut self, before: Option<IpAddr>) -> IpAddr {
        if self.settings.is_private && before.is_none() {
            return self.address(PRIVATE_HOST);
        }
        self.given = self.given.checked_add(1).expect("a subnet has fewer than 65,536 addresses");
        let offset = if self.settings.is_private { PRIVATE_HOST } else { 0 };
        self.address(self.given + offset)
    }

    fn address(&self, host: u16) -> IpAddr {
        if self.settings.is_ipv6 {
            let number = u16::from(self.number);
            return Ipv6Addr::new(0xfd00, number, 0, 0, 0, 0, 0, host).into();
        }
        let [high, low] = host.to_be_bytes();
        Ipv4Addr::new(10, 100 + self.number, high, low).into()
    }

    /// Returns whether an address belongs to this subnet.
    pub(super) fn has(&self, ip: IpAddr) -> bool {
        match ip {
            IpAddr::V4(ip) => {
                let [first, second, ..] = ip.octets();
                !self.settings.is_ipv6 && first == 10 && second == 100 + self.number
            }
            IpAddr::V6(ip) => {
                let [first, second, ..] = ip.segments();
                self.settings.is_ipv6 && first == 0xfd00 && second == u16::from(self.number)
            }
        }
    }
}

/// A machine's network interface in one subnet.
#[derive(Debug)]
pub(super) struct Interface {
    pub(super) subnet: usize,
    pub(super) ip: IpAddr,
    pub(super) nat: Option<Nat>,
}

/// A NAT that connects one machine to an external subnet.
#[derive(Debug)]
pub(super) struct Nat {
    /// The NAT's external address.
    pub(super) ip: IpAddr,
    pub(super) outside: usize,
    pub(super) publishes: bool,
    flows: Flows,
}

impl Nat {
    pub(super) const fn new(ip: IpAddr, settings: &NatSettings) -> Self {
        let NatSettings { outside, publishes, flow_lifetime } = *settings;
        Self { ip, outside, publishes, flows: Flows::new(flow_lifetime) }
    }

    /// Translates an outbound datagram, creating a flow if needed.
    pub(super) fn send(&mut self, ends: Ends, now: Instant) -> Option<Ends> {
        if let Some(known) = self.flows.translate(ends, now) {
            return Some(known);
        }
        let mut result = ends;
        result.from.set_ip(self.ip);
        self.flows.add(ends, result, now)
    }

    /// Translates an inbound datagram. `inner` is the machine's private address. Returns `None` if
    /// no flow matches and the port is not published.
    pub(super) fn receive(&mut self, ends: Ends, inner: IpAddr, now: Instant) -> Option<Ends> {
        if let Some(known) = self.flows.translate(ends, now) {
            return Some(known);
        }
        if !self.publishes || ends.to.port() != DEFAULT_PORT {
            return None;
        }
        let mut result = ends;
        result.to.set_ip(inner);
        self.flows.add(ends, result, now)
    }
}
