//! The state of the in-memory network: hosts, open ports and faults.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::Duration;

use chisme::test_util::Connection;
use rand::rngs::ChaCha8Rng;
use rand::{RngExt, SeedableRng};
use tokio::io::DuplexStream;
use tokio::sync::mpsc;
use tokio::task::AbortHandle;

use super::hosts::{HostId, Hosts};

/// The default one-way latency.
const DEFAULT_LATENCY: Duration = Duration::from_millis(1);

/// A handle to a network. Clones share its state.
#[derive(Clone, Debug)]
pub struct SharedState(Arc<Mutex<State>>);

/// The hosts of a network, what runs on them, and the faults between them.
#[derive(Debug)]
pub struct State {
    /// The names and addresses of the hosts.
    pub hosts: Hosts,
    /// The faults that are in effect.
    pub faults: LinkFaults,
    /// The seed names that nodes have looked up before the test has declared them.
    pub(crate) missed_seeds: BTreeSet<String>,
    /// Whether the test can still declare names.
    pub(crate) is_open: bool,
    machines: BTreeMap<HostId, Machine>,
    rng: ChaCha8Rng,
}

/// The faults of the network. A link is a pair of sender and receiver.
#[derive(Debug, Default)]
pub struct LinkFaults {
    /// The links that drop all packets.
    pub cuts: BTreeSet<(HostId, HostId)>,
    /// Overrides of the default latency.
    pub latencies: BTreeMap<(HostId, HostId), Duration>,
    /// The fraction of packets that each link drops.
    pub loss: f64,
    /// Overrides of `loss`.
    pub losses: BTreeMap<(HostId, HostId), f64>,
}

/// What runs on a host.
#[derive(Debug, Default)]
struct Machine {
    power: Power,
    ports: BTreeMap<u16, Inbox>,
    nodes: Vec<AbortHandle>,
    lifelines: Vec<Weak<LifelineEnd>>,
}

/// Whether a host is running.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Power {
    /// The host answers, even if no process listens.
    #[default]
    On,
    /// The host is silent.
    Off,
}

/// One end of a lifeline, or `None` once its host has closed it.
pub(super) type LifelineEnd = Mutex<Option<DuplexStream>>;

/// The receive queues of an open port.
#[derive(Clone, Debug)]
pub(super) struct Inbox {
    pub(super) datagrams: mpsc::Sender<Datagram>,
    pub(super) connections: mpsc::Sender<(Connection, SocketAddr)>,
}

#[derive(Debug)]
pub(super) struct Datagram {
    pub(super) from: SocketAddr,
    pub(super) bytes: Vec<u8>,
    /// The simulation time of its arrival.
    pub(super) arrives: Duration,
}

/// The outcome of routing a packet.
pub(super) enum Destination {
    Port(HostId, Inbox),
    /// The host is up, but no process has bound the port.
    ClosedPort(HostId),
    Lost,
}

impl SharedState {
    /// Creates a network without hosts.
    pub fn new(rng_seed: u64) -> Self {
        Self(Arc::new(Mutex::new(State {
            hosts: Hosts::default(),
            faults: LinkFaults::default(),
            missed_seeds: BTreeSet::new(),
            is_open: true,
            machines: BTreeMap::new(),
            rng: ChaCha8Rng::seed_from_u64(rng_seed),
        })))
    }

    /// Locks the state, even if a test has panicked while it held the lock.
    pub fn lock(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl State {
    /// Returns the network's next random number.
    pub fn random(&mut self) -> u64 {
        self.rng.random()
    }

    /// Returns a seed name that a node has looked up, and that the test has still not declared.
    pub fn unknown_seed(&self) -> Option<String> {
        self.missed_seeds.iter().find(|name| self.hosts.behind(name).is_none()).cloned()
    }

    pub(crate) fn add_node(&mut self, host: HostId, node: AbortHandle) {
        let nodes = &mut self.machine(host).nodes;
        nodes.retain(|node| !node.is_finished());
        nodes.push(node);
    }

    pub(super) fn add_lifeline(&mut self, host: HostId, end: &Arc<LifelineEnd>) {
        let lifelines = &mut self.machine(host).lifelines;
        lifelines.retain(|end| end.strong_count() > 0);
        lifelines.push(Arc::downgrade(end));
    }

    /// Turns a host on or off.
    pub fn set_power(&mut self, host: HostId, power: Power) {
        self.machine(host).power = power;
    }

    /// Closes a host's ports and lifelines, and returns the abort handles of its running nodes.
    pub fn disconnect_nodes(&mut self, host: HostId) -> Vec<AbortHandle> {
        let machine = self.machine(host);
        machine.ports.clear();
        for end in machine.lifelines.drain(..).filter_map(|end| end.upgrade()) {
            end.lock().unwrap_or_else(PoisonError::into_inner).take();
        }
        machine.nodes.retain(|node| !node.is_finished());
        std::mem::take(&mut machine.nodes)
    }

    /// Opens a port, until the inbox's datagram receiver is dropped.
    pub(super) fn bind(&mut self, host: HostId, addr: SocketAddr, inbox: &Inbox) -> io::Result<()> {
        let ports = &mut self.machine(host).ports;
        ports.retain(|_, inbox| !inbox.datagrams.is_closed());
        let holder = ports.entry(addr.port()).or_insert_with(|| inbox.clone());
        if !holder.datagrams.same_channel(&inbox.datagrams) {
            return Err(io::ErrorKind::AddrInUse.into());
        }
        self.set_power(host, Power::On);
        self.hosts.take(host, addr);
        Ok(())
    }

    /// Returns the ports of the nodes on a host.
    pub(crate) fn ports(&mut self, host: HostId) -> Vec<u16> {
        self.machine(host).ports.keys().copied().collect()
    }

    /// Routes one packet, applying partitions and packet loss.
    pub(super) fn route(&mut self, from: HostId, to: SocketAddr) -> Destination {
        let Some(host) = self.hosts.locate(from, to) else { return Destination::Lost };
        if !self.delivers(from, host) {
            return Destination::Lost;
        }
        match self.machine(host).ports.get(&to.port()) {
            Some(inbox) if !inbox.datagrams.is_closed() => Destination::Port(host, inbox.clone()),
            _ => Destination::ClosedPort(host),
        }
    }

    /// Returns the one-way latency of a link.
    pub fn latency(&self, from: HostId, to: HostId) -> Duration {
        self.faults.latencies.get(&(from, to)).copied().unwrap_or(DEFAULT_LATENCY)
    }

    /// Decides whether a packet reaches the host `to`, taking random loss into account.
    pub fn delivers(&mut self, from: HostId, to: HostId) -> bool {
        let loss = self.faults.losses.get(&(from, to)).copied().unwrap_or(self.faults.loss);
        self.connects(from, to) && (from == to || !self.rng.random_bool(loss))
    }

    /// Returns whether both hosts are up and no partition blocks this direction.
    pub fn connects(&self, from: HostId, to: HostId) -> bool {
        self.is_on(from) && self.is_on(to) && !self.faults.cuts.contains(&(from, to))
    }

    fn is_on(&self, host: HostId) -> bool {
        self.machines.get(&host).is_none_or(|machine| machine.power == Power::On)
    }

    fn machine(&mut self, host: HostId) -> &mut Machine {
        self.machines.entry(host).or_default()
    }
}
