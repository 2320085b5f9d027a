//! Routes datagrams and connections through the world's [`Topology`], and changes machine
//! interfaces.
//!
//! In a topology, a machine's [`Setup`] lists its externally reachable addresses. As in production,
//! the node advertises the host's local addresses, which may be different.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use chisme_proto::{Command, DEFAULT_PORT, Input, Instant};

use super::World;
use super::event::{PendingProbe, Scheduled, Sent};
use super::host::Setup;
use super::network::{Datagram, NOBODY};
use super::topology::{Arrival, Route, Topology};
use crate::secs;

/// How often a process polls its host's addresses for changes.
const ADDRESS_POLL_INTERVAL: Duration = secs(2);

/// How long an ephemeral port stays open for a reply.
const RESPONSE_TIMEOUT: Duration = secs(1);

/// The start of the ephemeral port range.
const FIRST_PORT: u16 = 32_768;

/// Allocates ephemeral ports and tracks the ports that await a reply.
#[derive(Debug, Default)]
pub(super) struct EphemeralPorts {
    /// The offset of the most recently allocated port from `FIRST_PORT`.
    used: u16,
    /// The sockets that await a reply, keyed by port.
    waiting: BTreeMap<u16, Waiting>,
}

#[derive(Debug)]
struct Waiting {
    host: usize,
    run: u64,
    to: SocketAddr,
    until: Instant,
}

/// The resolved route of a TCP connection.
pub(super) struct TcpRoute {
    /// The destination machine, or [`NOBODY`].
    pub(super) machine: usize,
    /// The source address as seen by the destination, or `None` if the client has no route to it.
    pub(super) from: Option<SocketAddr>,
    pub(super) to: SocketAddr,
}

impl EphemeralPorts {
    /// Allocates the next ephemeral port, wrapping around after 32,768 ports.
    pub(super) const fn next_port(&mut self) -> u16 {
        self.used = (self.used + 1) % FIRST_PORT;
        FIRST_PORT + self.used
    }
}

impl Topology {
    /// Updates `setup` with the machine's current addresses.
    fn configure(&self, machine: usize, setup: &mut Setup) {
        let own = self.own_addresses(machine);
        let mut advertised: Vec<SocketAddr> = self.published(machine).into_iter().collect();
        setup.config.endpoint_is_guess = advertised.is_empty();
        advertised.extend(own.iter().map(|&ip| SocketAddr::new(ip, DEFAULT_PORT)));
        setup.config.addresses = own;
        setup.advertised = Some(advertised);
        setup.addresses = self.addresses(machine);
    }
}

impl World {
    /// Installs `topology` and assigns each machine its addresses. Must be called before any
    /// process starts.
    pub(crate) fn set_topology(&mut self, topology: Topology) {
        for (machine, host) in self.hosts.iter_mut().enumerate() {
            topology.configure(machine, &mut host.setup);
        }
        self.topology = Some(topology);
    }

    /// Refreshes the addresses in a machine's setup, if the world has a topology.
    pub(super) fn configure_addresses(&mut self, index: usize) {
        if let Some(topology) = &self.topology {
            topology.configure(index, &mut self.hosts[index].setup);
        }
    }

    /// Attaches a machine to a subnet, or detaches it. Its process notices at the next address
    /// poll. Returns `false` if nothing changed.
    pub(crate) fn set_interface(&mut self, index: usize, subnet: usize, is_on: bool) -> bool {
        let Some(topology) = &mut self.topology else { return false };
        let has_changed =
            if is_on { topology.attach(index, subnet) } else { topology.detach(index, subnet) };
        if !has_changed {
            return false;
        }
        self.configure_addresses(index);
        let host = &mut self.hosts[index];
        for &addr in &host.setup.addresses {
            if host.process.is_some() && !host.bound.contains(&addr) {
                host.bound.push(addr);
                self.machine_by_addr.insert(addr, index);
            }
        }
        self.poll_addresses_soon(index);
        true
    }

    /// Replaces a machine's addresses with unused ones. Its process keeps running, and notices at
    /// the next address poll. Returns `false` if no process is running.
    pub(crate) fn change_address(&mut self, index: usize) -> bool {
        let old = self.hosts[index].setup.endpoints();
        self.readdress(index);
        self.configure_addresses(index);
        let host = &mut self.hosts[index];
        if host.process.is_none() {
            return false;
        }
        let new = host.setup.endpoints();
        host.lost_addresses.extend(old.all().filter(|addr| !new.contains(*addr)));
        self.bind(index);
        self.poll_addresses_soon(index);
        true
    }

    fn poll_addresses_soon(&mut self, index: usize) {
        let poll = Scheduled::AddressesCompared { host: index, run: self.hosts[index].run };
        self.schedule(self.now + ADDRESS_POLL_INTERVAL, poll);
    }

    /// Passes the host's current addresses to its node, unless the advertised address was
    /// configured explicitly.
    pub(super) fn compare_addresses(&mut self, index: usize, run: u64) {
        let host = &self.hosts[index];
        let is_configured = host.setup.advertised.is_some() && !host.setup.config.endpoint_is_guess;
        if host.run != run || is_configured {
            return;
        }
        if host.is_frozen() {
            let again = Scheduled::AddressesCompared { host: index, run };
            return self.schedule(self.now + ADDRESS_POLL_INTERVAL, again);
        }
        let endpoints = host.setup.endpoints();
        // A host without addresses would advertise loopback, which no other machine can use.
        if !endpoints.is_empty() {
            let all = host.setup.config.addresses.clone();
            self.feed(index, Input::Command(Command::SetAddresses { endpoints, all }));
        }
    }

    /// Sends a datagram from `port` through the topology, which determines its source address.
    pub(super) fn transmit_routed(
        &mut self,
        index: usize,
        port: u16,
        mut datagram: Datagram,
        probe: Option<PendingProbe>,
    ) {
        let to = datagram.to;
        let Some(topology) = &mut self.topology else { return };
        let Some(source) = topology.source(index, to) else { return };
        datagram.from = SocketAddr::new(source, port);
        self.datagram_log.take(&datagram, self.now);
        match topology.route(index, port, to, self.now) {
            Route::To(Arrival { machine, from, to }) => {
                let datagram = Datagram { from, to, ..datagram };
                self.forward(index, machine, datagram, probe);
            }
            Route::Refused | Route::Nowhere => self.lose(index, &datagram),
        }
    }

    /// Notifies observers that a datagram was sent but will not be delivered.
    fn lose(&mut self, index: usize, datagram: &Datagram) {
        self.notify(|observer, world| {
            let bytes = datagram.bytes.as_slice();
            let datagram = Some(datagram);
            observer.sent(world, &Sent { from: index, to: NOBODY, bytes, datagram, arrives: None });
        });
    }

    /// Resolves the route of a TCP connection from machine `index` to the address `to`.
    pub(super) fn tcp_route(&mut self, index: usize, to: SocketAddr) -> TcpRoute {
        let Some(topology) = &mut self.topology else {
            let machine = self.machine_by_addr.get(&to).copied().unwrap_or(NOBODY);
            return TcpRoute { machine, from: self.hosts[index].source_for(to), to };
        };
        let port = self.ephemeral_ports.next_port();
        match topology.route(index, port, to, self.now) {
            Route::To(Arrival { machine, from, to }) => TcpRoute { machine, from: Some(from), to },
            Route::Refused | Route::Nowhere => TcpRoute { machine: NOBODY, from: None, to },
        }
    }

    /// Sends a datagram from a new ephemeral port and keeps the port open for a reply.
    pub(super) fn send_from_ephemeral_port(
        &mut self,
        index: usize,
        to: SocketAddr,
        bytes: Vec<u8>,
    ) {
        let port = self.ephemeral_ports.next_port();
        let now = self.now;
        self.ephemeral_ports.waiting.retain(|_, waiting| waiting.until >= now);
        let waiting =
            Waiting { host: index, run: self.hosts[index].run, to, until: now + RESPONSE_TIMEOUT };
        self.ephemeral_ports.waiting.insert(port, waiting);
        if self.topology.is_some() {
            return self.transmit_routed(
                index,
                port,
                Datagram { from: to, to, bytes, swim: None },
                None,
            );
        }
        let Some(mut from) = self.hosts[index].source_for(to) else { return };
        from.set_port(port);
        let datagram = Datagram { from, to, bytes, swim: None };
        self.datagram_log.take(&datagram, self.now);
        let receiver = self.receiver(to);
        self.forward(index, receiver, datagram, None);
    }

    /// Returns the machine bound to `addr`, or [`NOBODY`] if there is none. Ephemeral ports that
    /// await a reply count as bound.
    pub(super) fn receiver(&self, addr: SocketAddr) -> usize {
        if let Some(&machine) = self.machine_by_addr.get(&addr) {
            return machine;
        }
        let Some(waiting) = self.ephemeral_ports.waiting.get(&addr.port()) else { return NOBODY };
        let mut own = self.hosts[waiting.host].bound.iter();
        let is_own = own.any(|own| own.ip() == addr.ip());
        if is_own { waiting.host } else { NOBODY }
    }

    /// Handles a datagram that is not addressed to a node's main socket. Delivers it only if it is
    /// the reply that an ephemeral port is waiting for.
    pub(super) fn arrive_elsewhere(&mut self, mut datagram: Datagram) {
        let port = datagram.to.port();
        let Some(waiting) = self.ephemeral_ports.waiting.get(&port) else {
            if self.topology.is_none() {
                self.datagram_log.astray.push(datagram);
            }
            return;
        };
        let host = &self.hosts[waiting.host];
        let own = host.bound.iter().find(|addr| addr.ip() == datagram.to.ip());
        let is_expected = waiting.to == datagram.from && waiting.run == host.run;
        let Some(&own) = own else { return };
        if is_expected && waiting.until >= self.now {
            datagram.to = own;
            self.ephemeral_ports.waiting.remove(&port);
            self.arrive(datagram, None);
        }
    }
}
