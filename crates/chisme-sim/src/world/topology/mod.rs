//! Realistic network topologies: hosts with several addresses, private networks behind a NAT, and
//! virtual addresses.
//!
//! Without a [`Topology`], the network is flat: every machine can reach every address. A topology
//! decides which machine receives a datagram, and which source address it sees. In both cases, the
//! [`SimNetwork`](super::SimNetwork) then decides whether and when the datagram arrives.

mod balancer; // forwards each new flow from a virtual address to a random backend
mod flows; // the NAT table
mod subnet; // subnets, address allocation and each machine's NAT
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
    /// Maps externally reachable addresses to machine indices.
    machine_by_ip: BTreeMap<IpAddr, usize>,
    balancer: Option<Balancer>,
    /// The interface faults, keyed by machine and subnet.
    barriers: BTreeMap<(usize, usize), Barriers>,
}

/// The faults that block one machine's traffic in one subnet.
#[derive(Clone, Copy, Debug, Default)]
struct Barriers {
    /// The number of active faults that drop all datagrams.
    broken: u32,
    /// The number of active firewalls that block the node's gossip port.
    firewalls: u32,
    /// The number of dropped datagrams.
    dropped: u64,
}

/// A fault that silently drops traffic between a machine and a subnet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Barrier {
    /// Drops all datagrams in both directions.
    Broken,
    /// Drops incoming datagrams on the node's gossip port. Replies to ephemeral ports still pass.
    Firewall,
}

/// A machine's connection to a shared subnet.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Attachment {
    subnet: usize,
    can_send: bool,
    can_receive: bool,
    /// Whether a NAT admits only replies.
    is_behind_nat: bool,
}

/// The result of routing a datagram.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Route {
    To(Arrival),
    /// A NAT has no mapping for the datagram.
    Refused,
    /// The datagram is silently dropped.
    Nowhere,
}

/// A datagram as its receiver sees it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Arrival {
    pub(crate) machine: usize,
    pub(crate) from: SocketAddr,
    /// The receiver's external address. If the receiver is behind a NAT, this is the NAT's address,
    /// because private addresses are not unique.
    pub(crate) to: SocketAddr,
}

impl Topology {
    /// Adds an empty subnet and returns its index.
    pub(crate) fn add_subnet(&mut self, settings: SubnetSettings) -> usize {
        let number = u8::try_from(self.subnets.len()).expect("a topology has few subnets");
        self.subnets.push(Subnet::new(number, settings));
        self.subnets.len() - 1
    }

    /// Returns the index of the subnet called `name`.
    pub(crate) fn find(&self, name: &str) -> Option<usize> {
        self.subnets.iter().position(|subnet| subnet.settings.name == name)
    }

    /// Adds a virtual address in `subnet` that balances flows across `machines`.
    pub(crate) fn add_virtual_address(&mut self, subnet: usize, machines: Vec<usize>, seed: u64) {
        let ip = self.subnets[subnet].next_address(None);
        self.balancer = Some(Balancer::new(ip, subnet, machines, seed));
    }

    /// Attaches a machine to a subnet. Returns `false` if it is already attached.
    pub(crate) fn attach(&mut self, machine: usize, subnet: usize) -> bool {
        if self.interfaces.len() <= machine {
            self.interfaces.resize_with(machine + 1, Vec::new);
        }
        let mine = &self.interfaces[machine];
        if mine.iter().any(|interface| interface.subnet == subnet) {
            return false;
        }
        let index = mine.iter().take_while(|interface| interface.subnet < subnet).count();
        let ip = self.subnets[subnet].next_address(None);
        let settings = &self.subnets[subnet].settings;
        if !settings.is_private {
            self.machine_by_ip.insert(ip, machine);
        }
        let mut nat = None;
        if let Some(settings) = settings.nat.clone() {
            let outer_ip = self.subnets[settings.outside].next_address(None);
            self.machine_by_ip.insert(outer_ip, machine);
            nat = Some(Nat::new(outer_ip, &settings));
        }
        self.interfaces[machine].insert(index, Interface { subnet, ip, nat });
        true
    }

    /// Detaches a machine from a subnet. Returns `false` if it was not attached.
    pub(crate) fn detach(&mut self, machine: usize, subnet: usize) -> bool {
        let mine = &mut self.interfaces[machine];
        let Some(index) = mine.iter().position(|interface| interface.subnet == subnet) else {
            return false;
        };
        mine.remove(index);
        self.machine_by_ip.retain(|_, assignee| *assignee != machine);
        self.own(machine);
        true
    }

    /// Assigns a new address to each of a machine's interfaces. If the machine is behind a NAT, the
    /// external address stays the same because the NAT is a separate host.
    pub(crate) fn readdress(&mut self, machine: usize) {
        for interface in &mut self.interfaces[machine] {
            self.machine_by_ip.remove(&interface.ip);
            interface.ip = self.subnets[interface.subnet].next_address(Some(interface.ip));
        }
        self.own(machine);
    }

    /// Attaches `machine` to the same subnets as `other`.
    pub(crate) fn attach_like(&mut self, machine: usize, other: usize) {
        let subnets: Vec<usize> =
            self.interfaces[other].iter().map(|interface| interface.subnet).collect();
        for subnet in subnets {
            self.attach(machine, subnet);
        }
    }

    /// Swaps the interfaces of two machines.
    pub(crate) fn exchange(&mut self, one: usize, other: usize) {
        self.interfaces.swap(one, other);
        self.own(one);
        self.own(other);
    }

    /// Adds the external addresses of `machine` to `machine_by_ip`.
    fn own(&mut self, machine: usize) {
        for addr in self.addresses(machine) {
            self.machine_by_ip.insert(addr.ip(), machine);
        }
    }

    /// Adds or removes a fault between a machine and a subnet.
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

    /// Returns how many datagrams to or from `machine` were dropped by its faults in `subnet`.
    pub(crate) fn dropped(&self, machine: usize, subnet: usize) -> u64 {
        self.barriers.get(&(machine, subnet)).map_or(0, |barriers| barriers.dropped)
    }

    /// Returns a machine's external addresses. These include the addresses of its NATs, even if a
    /// NAT does not forward the gossip port.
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

    /// Returns the external address at which a NAT forwards the machine's gossip port, if any. An
    /// operator would configure this as the advertised address.
    pub(crate) fn published(&self, machine: usize) -> Option<SocketAddr> {
        let nats =
            self.interfaces.get(machine)?.iter().filter_map(|interface| interface.nat.as_ref());
        let published = nats.into_iter().find(|nat| nat.publishes)?;
        Some(SocketAddr::new(published.ip, DEFAULT_PORT))
    }

    /// Returns a machine's local addresses in the order in which a production node discovers them.
    /// Within each address family, the default route's address comes first, followed by the rest in
    /// ascending order.
    pub(crate) fn own_addresses(&self, machine: usize) -> Vec<IpAddr> {
        let Some(mine) = self.interfaces.get(machine) else { return Vec::new() };
        let mut sorted: Vec<IpAddr> = mine.iter().map(|interface| interface.ip).collect();
        sorted.sort_unstable();
        let mut all = Vec::new();
        for is_ipv6 in [false, true] {
            let first = self.default_interface(mine, is_ipv6).map(|index| mine[index].ip);
            all.extend(first);
            for &ip in &sorted {
                if ip.is_ipv6() == is_ipv6 && Some(ip) != first {
                    all.push(ip);
                }
            }
        }
        all
    }

    /// Returns the index of the default interface for an address family. The last interface with a
    /// default route wins, as a newly connected VPN would. Falls back to the first interface.
    fn default_interface(&self, mine: &[Interface], is_ipv6: bool) -> Option<usize> {
        let mut found = None;
        for (index, interface) in mine.iter().enumerate() {
            if interface.ip.is_ipv6() != is_ipv6 {
                continue;
            }
            if found.is_none() || self.subnets[interface.subnet].settings.has_default_route {
                found = Some(index);
            }
        }
        found
    }

    /// Returns the index of the interface that `machine` uses to reach `to`.
    fn interface_towards(&self, machine: usize, to: IpAddr) -> Option<usize> {
        let mine = self.interfaces.get(machine)?;
        let shared = mine.iter().position(|interface| self.subnets[interface.subnet].has(to));
        shared.or_else(|| self.default_interface(mine, to.is_ipv6()))
    }

    /// Returns the source address that `machine` uses to reach `to`, or `None` if it has no route.
    pub(crate) fn source(&self, machine: usize, to: SocketAddr) -> Option<IpAddr> {
        let index = self.interface_towards(machine, to.ip())?;
        Some(self.interfaces[machine][index].ip)
    }

    /// Routes a datagram sent from `port` on `machine`, creating or refreshing a flow in each NAT
    /// along the way.
    pub(crate) fn route(
        &mut self,
        machine: usize,
        port: u16,
        to: SocketAddr,
        now: Instant,
    ) -> Route {
        let Some(index) = self.interface_towards(machine, to.ip()) else { return Route::Nowhere };
        let interface = &mut self.interfaces[machine][index];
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

    /// Applies the load balancer's address translation, if any. Returns `None` if the datagram is
    /// dropped.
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

    /// Routes a datagram to the machine that owns its destination address, through that machine's
    /// NAT if it has one.
    fn arrive(&mut self, subnet: usize, ends: Ends, now: Instant) -> Route {
        let Some(&machine) = self.machine_by_ip.get(&ends.to.ip()) else { return Route::Nowhere };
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
            // Drop the datagram if a stale flow still points to the machine's previous address.
            if inner.to.ip() != interface.ip {
                return Route::Nowhere;
            }
            let to = SocketAddr::new(nat.ip, inner.to.port());
            return Route::To(Arrival { machine, from: inner.from, to });
        }
        Route::Nowhere
    }

    /// Returns whether any subnet carries datagrams from machine `from` to machine `to`.
    pub(crate) fn connects(&self, from: usize, to: usize) -> bool {
        let mut receiving = self.attachments(to);
        receiving.retain(|receiver| receiver.can_receive);
        for sender in self.attachments(from) {
            if sender.can_send && receiving.iter().any(|receiver| receiver.subnet == sender.subnet)
            {
                return true;
            }
        }
        false
    }

    /// Returns the machine that a new connection from machine `client` to a service at `ip`
    /// reaches. Firewalls do not matter, because they close only the gossip port.
    pub(crate) fn server_at(&self, client: usize, ip: IpAddr) -> Option<usize> {
        let server = *self.machine_by_ip.get(&ip)?;
        let mut ways_in = self.attachments(server).into_iter();
        let way_in = ways_in.find(|way_in| self.subnets[way_in.subnet].has(ip))?;
        if way_in.is_behind_nat || !way_in.can_send {
            return None;
        }
        let mut ways_out = self.attachments(client).into_iter();
        ways_out
            .any(|way_out| way_out.can_send && way_out.subnet == way_in.subnet)
            .then_some(server)
    }

    /// Returns whether a machine receives only replies, in all of its subnets.
    pub(crate) fn is_behind_nat(&self, machine: usize) -> bool {
        self.attachments(machine).iter().all(|attachment| attachment.is_behind_nat)
    }

    /// Returns the shared subnets that a machine is attached to, directly or through its NAT.
    pub(crate) fn attachments(&self, machine: usize) -> Vec<Attachment> {
        let mut attachments = Vec::new();
        for interface in self.interfaces.get(machine).into_iter().flatten() {
            let subnet = match &interface.nat {
                Some(nat) => nat.outside,
                None if self.subnets[interface.subnet].settings.is_private => continue,
                None => interface.subnet,
            };
            let barriers = self.barriers.get(&(machine, subnet)).copied().unwrap_or_default();
            attachments.push(Attachment {
                subnet,
                can_send: barriers.broken == 0,
                can_receive: barriers.broken == 0 && barriers.firewalls == 0,
                is_behind_nat: interface.nat.as_ref().is_some_and(|nat| !nat.publishes),
            });
        }
        attachments
    }

    /// Returns whether an outgoing datagram may pass. If not, counts it as dropped.
    fn lets_out(&mut self, machine: usize, subnet: usize) -> bool {
        let Some(barriers) = self.barriers.get_mut(&(machine, subnet)) else { return true };
        let is_dropped = barriers.broken > 0;
        barriers.dropped += u64::from(is_dropped);
        !is_dropped
    }

    /// Returns whether an incoming datagram for `port` may pass. If not, counts it as dropped.
    fn lets_in(&mut self, machine: usize, subnet: usize, port: u16) -> bool {
        let Some(barriers) = self.barriers.get_mut(&(machine, subnet)) else { return true };
        let is_dropped = barriers.broken > 0 || barriers.firewalls > 0 && port == DEFAULT_PORT;
        barriers.dropped += u64::from(is_dropped);
        !is_dropped
    }
}
