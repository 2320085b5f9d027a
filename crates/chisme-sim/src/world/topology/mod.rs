//! Realistic network topologies: hosts with several addresses, private networks behind a NAT, and virtual addresses.
//!
//! A world without a [`Topology`] is plain: each machine has one address, which all others reach. With one, the
//! topology decides which machine gets a datagram, and from which address it seems to come. The
//! [`Network`](super::Network) then decides whether and when it arrives, as it does in a plain world.
//!
//! - This module contains the [`Topology`]: the interfaces of all machines, and the [`Route`] of a datagram.
//! - `subnet` contains a network that some machines share, the addresses in it, and the NAT in front of a machine.
//! - `flows` is the table in which a NAT remembers how it translates the [`Ends`] of a datagram.
//! - `balancer` is a virtual address, which passes each new flow to another machine.

mod balancer;
mod flows;
mod subnet;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};

use chisme_proto::{DEFAULT_PORT, Instant};

use balancer::Balancer;
use flows::Ends;
use subnet::{Interface, Nat, Subnet};
pub(crate) use subnet::{NatSettings, SubnetSettings};

/// The subnets of a world, and the interfaces of its machines.
#[derive(Debug, Default)]
pub(crate) struct Topology {
    subnets: Vec<Subnet>,
    /// The interfaces of each machine, sorted by subnet.
    interfaces: Vec<Vec<Interface>>,
    /// The machines by the addresses that others can send to.
    owners: BTreeMap<IpAddr, usize>,
    balancer: Option<Balancer>,
    /// The faults of each machine in each subnet.
    barriers: BTreeMap<(usize, usize), Barriers>,
}

/// Why the datagrams of a machine do not pass in a subnet.
#[derive(Clone, Copy, Debug, Default)]
struct Barriers {
    /// How many faults drop all datagrams.
    broken: u32,
    /// How many firewalls drop the datagrams to the port of the node.
    firewalls: u32,
    /// The number of dropped datagrams.
    dropped: u64,
}

/// A fault between a machine and a subnet. The machine does not notice it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Barrier {
    /// No datagram passes.
    Broken,
    /// A firewall drops the datagrams to the port of the node. Answers to other ports pass.
    Firewall,
}

/// Where a datagram leads.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Route {
    To(Arrival),
    /// A NAT has no use for the datagram, and says so if the network allows that.
    Refused,
    /// It is lost.
    Nowhere,
}

/// A datagram as its receiver sees it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Arrival {
    pub(crate) machine: usize,
    pub(crate) from: SocketAddr,
    /// The address of the machine that no other machine has: behind a NAT, that of the NAT.
    pub(crate) to: SocketAddr,
}

impl Topology {
    /// Adds a subnet without machines, and returns its number.
    pub(crate) fn add_subnet(&mut self, settings: SubnetSettings) -> usize {
        let number = u8::try_from(self.subnets.len()).expect("a topology has few subnets");
        self.subnets.push(Subnet::new(number, settings));
        self.subnets.len() - 1
    }

    /// Returns the number of the subnet with a name.
    pub(crate) fn find(&self, name: &str) -> Option<usize> {
        self.subnets.iter().position(|subnet| subnet.settings.name == name)
    }

    /// Puts a virtual address in front of machines of a subnet.
    pub(crate) fn add_virtual_address(&mut self, subnet: usize, machines: Vec<usize>, seed: u64) {
        let ip = self.subnets[subnet].next_address(None);
        self.balancer = Some(Balancer::new(ip, subnet, machines, seed));
    }

    /// Gives a machine an interface in a subnet. Returns false if it has one.
    pub(crate) fn attach(&mut self, machine: usize, subnet: usize) -> bool {
        if self.interfaces.len() <= machine {
            self.interfaces.resize_with(machine + 1, Vec::new);
        }
        let mine = &self.interfaces[machine];
        if mine.iter().any(|interface| interface.subnet == subnet) {
            return false;
        }
        let place = mine.iter().take_while(|interface| interface.subnet < subnet).count();
        let ip = self.subnets[subnet].next_address(None);
        let settings = &self.subnets[subnet].settings;
        if !settings.is_private {
            self.owners.insert(ip, machine);
        }
        let mut nat = None;
        if let Some(settings) = settings.nat.clone() {
            let outer_ip = self.subnets[settings.outside].next_address(None);
            self.owners.insert(outer_ip, machine);
            nat = Some(Nat::new(outer_ip, &settings));
        }
        self.interfaces[machine].insert(place, Interface { subnet, ip, nat });
        true
    }

    /// Removes the interface of a machine in a subnet. Returns false if it has none.
    pub(crate) fn detach(&mut self, machine: usize, subnet: usize) -> bool {
        let mine = &mut self.interfaces[machine];
        let Some(place) = mine.iter().position(|interface| interface.subnet == subnet) else {
            return false;
        };
        mine.remove(place);
        self.owners.retain(|_, owner| *owner != machine);
        self.own(machine);
        true
    }

    /// Gives a machine other addresses. The address of its NAT stays, because that belongs to another host.
    pub(crate) fn readdress(&mut self, machine: usize) {
        for interface in &mut self.interfaces[machine] {
            self.owners.remove(&interface.ip);
            interface.ip = self.subnets[interface.subnet].next_address(Some(interface.ip));
        }
        self.own(machine);
    }

    /// Gives a new machine interfaces in the same subnets as another one.
    pub(crate) fn attach_like(&mut self, machine: usize, other: usize) {
        let subnets: Vec<usize> =
            self.interfaces[other].iter().map(|interface| interface.subnet).collect();
        for subnet in subnets {
            self.attach(machine, subnet);
        }
    }

    /// Exchanges the interfaces of two machines.
    pub(crate) fn exchange(&mut self, one: usize, other: usize) {
        self.interfaces.swap(one, other);
        self.own(one);
        self.own(other);
    }

    /// Notes that the addresses of a machine belong to it.
    fn own(&mut self, machine: usize) {
        for addr in self.addresses(machine) {
            self.owners.insert(addr.ip(), machine);
        }
    }

    /// Begins or ends a fault between a machine and a subnet.
    pub(crate) fn set_barrier(
        &mut self,
        machine: usize,
        subnet: usize,
        what: Barrier,
        is_on: bool,
    ) {
        let barriers = self.barriers.entry((machine, subnet)).or_default();
        let count = match what {
            Barrier::Broken => &mut barriers.broken,
            Barrier::Firewall => &mut barriers.firewalls,
        };
        *count = if is_on { *count + 1 } else { count.saturating_sub(1) };
    }

    /// Returns how many datagrams of a machine the faults in a subnet have dropped.
    pub(crate) fn dropped(&self, machine: usize, subnet: usize) -> u64 {
        self.barriers.get(&(machine, subnet)).map_or(0, |barriers| barriers.dropped)
    }

    /// Returns the addresses at which others may reach a machine, also if they need a published port for that.
    pub(crate) fn addresses(&self, machine: usize) -> Vec<SocketAddr> {
        let mut all = Vec::new();
        for interface in self.interfaces.get(machine).into_iter().flatten() {
            if let Some(nat) = &interface.nat {
                all.push(SocketAddr::new(nat.ip, DEFAULT_PORT));
            } else if !self.subnets[interface.subnet].settings.is_private {
                all.push(SocketAddr::new(interface.ip, DEFAULT_PORT));
            }
        }
        all
    }

    /// Returns the virtual address, if there is one.
    pub(crate) fn virtual_address(&self) -> Option<SocketAddr> {
        self.balancer.as_ref().map(Balancer::address)
    }

    /// Returns the address that the user of a node would tell it to advertise: that of its published port.
    pub(crate) fn published(&self, machine: usize) -> Option<SocketAddr> {
        let nats =
            self.interfaces.get(machine)?.iter().filter_map(|interface| interface.nat.as_ref());
        let published = nats.into_iter().find(|nat| nat.publishes)?;
        Some(SocketAddr::new(published.ip, DEFAULT_PORT))
    }

    /// Returns the addresses of a machine as production finds them: for each family, first the one towards the default
    /// route, then all in their order.
    pub(crate) fn own_addresses(&self, machine: usize) -> Vec<IpAddr> {
        let Some(mine) = self.interfaces.get(machine) else { return Vec::new() };
        let mut sorted: Vec<IpAddr> = mine.iter().map(|interface| interface.ip).collect();
        sorted.sort_unstable();
        let mut all = Vec::new();
        for is_ipv6 in [false, true] {
            let first = self.default_interface(mine, is_ipv6).map(|place| mine[place].ip);
            all.extend(first);
            for &ip in &sorted {
                if ip.is_ipv6() == is_ipv6 && Some(ip) != first {
                    all.push(ip);
                }
            }
        }
        all
    }

    /// Returns the interface that leads to addresses of no known subnet: the last one with the default route, because a
    /// VPN that is connected later takes it over. Without any, it is the first one.
    fn default_interface(&self, mine: &[Interface], is_ipv6: bool) -> Option<usize> {
        let mut found = None;
        for (place, interface) in mine.iter().enumerate() {
            if interface.ip.is_ipv6() != is_ipv6 {
                continue;
            }
            if found.is_none() || self.subnets[interface.subnet].settings.has_default_route {
                found = Some(place);
            }
        }
        found
    }

    /// Returns the interface through which a machine sends to an address.
    fn interface_towards(&self, machine: usize, to: IpAddr) -> Option<usize> {
        let mine = self.interfaces.get(machine)?;
        let shared = mine.iter().position(|interface| self.subnets[interface.subnet].has(to));
        shared.or_else(|| self.default_interface(mine, to.is_ipv6()))
    }

    /// Returns the source address of datagrams to an address, if the machine has a route there.
    pub(crate) fn source(&self, machine: usize, to: SocketAddr) -> Option<IpAddr> {
        let place = self.interface_towards(machine, to.ip())?;
        Some(self.interfaces[machine][place].ip)
    }

    /// Returns where a datagram leads that a machine sends from one of its ports. Every NAT on the way remembers the flow.
    pub(crate) fn route(
        &mut self,
        machine: usize,
        port: u16,
        to: SocketAddr,
        now: Instant,
    ) -> Route {
        let Some(place) = self.interface_towards(machine, to.ip()) else { return Route::Nowhere };
        let interface = &mut self.interfaces[machine][place];
        let mut subnet = interface.subnet;
        let mut ends = Ends { from: SocketAddr::new(interface.ip, port), to };
        if !self.subnets[subnet].has(to.ip())
            && let Some(nat) = &mut interface.nat
        {
            let Some(translated) = nat.send(ends, now) else { return Route::Nowhere };
            ends = translated;
            subnet = nat.outside;
        }
        if !self.lets_out(machine, subnet) {
            return Route::Nowhere;
        }
        let leads_there = self.subnets[subnet].has(to.ip());
        if !leads_there || self.subnets[subnet].settings.is_private {
            return Route::Nowhere;
        }
        match self.balance(ends, now) {
            Some(ends) => self.arrive(subnet, ends, now),
            None => Route::Nowhere,
        }
    }

    /// Translates a datagram to the virtual address, or from a machine behind it.
    fn balance(&mut self, ends: Ends, now: Instant) -> Option<Ends> {
        let Some(balancer) = &mut self.balancer else { return Some(ends) };
        if let Some(known) = balancer.translate(ends, now) {
            return Some(known);
        }
        if ends.to.ip() != balancer.ip {
            return balancer.pass(ends, now);
        }
        let chosen = balancer.choose()?;
        let mut interfaces = self.interfaces.get(chosen)?.iter();
        let backend = interfaces.find(|interface| interface.subnet == balancer.subnet)?;
        balancer.begin(ends, backend.ip, now)
    }

    /// Hands a datagram to the machine with its destination address, or to the NAT of that machine.
    fn arrive(&mut self, subnet: usize, ends: Ends, now: Instant) -> Route {
        let Some(&machine) = self.owners.get(&ends.to.ip()) else { return Route::Nowhere };
        if !self.lets_in(machine, subnet, ends.to.port()) {
            return Route::Nowhere;
        }
        for interface in &mut self.interfaces[machine] {
            if interface.ip == ends.to.ip() {
                return Route::To(Arrival { machine, from: ends.from, to: ends.to });
            }
            let Some(nat) = &mut interface.nat else { continue };
            if nat.ip != ends.to.ip() {
                continue;
            }
            let Some(inner) = nat.receive(ends, interface.ip, now) else { return Route::Refused };
            // An old flow may lead to an address that the machine had before.
            if inner.to.ip() != interface.ip {
                return Route::Nowhere;
            }
            let to = SocketAddr::new(nat.ip, inner.to.port());
            return Route::To(Arrival { machine, from: inner.from, to });
        }
        Route::Nowhere
    }

    /// Returns whether datagrams from one machine can reach another one in some subnet.
    pub(crate) fn connects(&self, from: usize, to: usize) -> bool {
        let receiving = self.subnets_of(to);
        for subnet in self.subnets_of(from) {
            let sender = self.barriers.get(&(from, subnet)).copied().unwrap_or_default();
            let receiver = self.barriers.get(&(to, subnet)).copied().unwrap_or_default();
            let is_open = sender.broken == 0 && receiver.broken == 0 && receiver.firewalls == 0;
            if is_open && receiving.contains(&subnet) {
                return true;
            }
        }
        false
    }

    /// Returns the subnets in which a machine meets others, directly or through its NAT.
    fn subnets_of(&self, machine: usize) -> Vec<usize> {
        let mut subnets = Vec::new();
        for interface in self.interfaces.get(machine).into_iter().flatten() {
            if let Some(nat) = &interface.nat {
                subnets.push(nat.outside);
            } else if !self.subnets[interface.subnet].settings.is_private {
                subnets.push(interface.subnet);
            }
        }
        subnets
    }

    /// Returns whether a machine can send in a subnet, and counts the datagram if not.
    fn lets_out(&mut self, machine: usize, subnet: usize) -> bool {
        let Some(barriers) = self.barriers.get_mut(&(machine, subnet)) else { return true };
        let is_dropped = barriers.broken > 0;
        barriers.dropped += u64::from(is_dropped);
        !is_dropped
    }

    /// Returns whether a datagram to a port of a machine passes, and counts it if not.
    fn lets_in(&mut self, machine: usize, subnet: usize, port: u16) -> bool {
        let Some(barriers) = self.barriers.get_mut(&(machine, subnet)) else { return true };
        let is_dropped = barriers.broken > 0 || barriers.firewalls > 0 && port == DEFAULT_PORT;
        barriers.dropped += u64::from(is_dropped);
        !is_dropped
    }
}
