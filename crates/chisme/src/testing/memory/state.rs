//! The state of the in-memory network: hosts, open ports and faults.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::ops::RangeInclusive;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use rand::rngs::ChaCha8Rng;
use rand::{RngExt, SeedableRng};
use tokio::io::DuplexStream;
use tokio::sync::mpsc;
use tokio::task::AbortHandle;
use tokio::time::Instant;

/// The first host's address. Further hosts are numbered consecutively.
const FIRST_ADDRESS: Ipv4Addr = Ipv4Addr::new(10, 0, 0, 1);

/// The default one-way latency.
const DEFAULT_LATENCY: Duration = Duration::from_millis(1);

/// The ephemeral port range (RFC 6335), used when binding port 0.
const DYNAMIC_PORTS: RangeInclusive<u16> = 49_152..=65_535;

#[derive(Clone, Debug)]
pub(super) struct SharedState(Arc<Mutex<State>>);

#[derive(Debug)]
pub(super) struct State {
    names: BTreeMap<String, IpAddr>,
    hosts: BTreeMap<IpAddr, HostState>,
    /// The `(from, to)` links that drop all packets.
    pub(super) cuts: BTreeSet<(IpAddr, IpAddr)>,
    /// Overrides of [`DEFAULT_LATENCY`], by `(from, to)` link.
    pub(super) latencies: BTreeMap<(IpAddr, IpAddr), Duration>,
    pub(super) loss: f64,
    rng: ChaCha8Rng,
}

#[derive(Debug, Default)]
struct HostState {
    power: Power,
    ports: BTreeMap<u16, Inbox>,
    nodes: Vec<AbortHandle>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Power {
    #[default]
    On,
    Off,
}

/// The receive queues of an open port.
#[derive(Clone, Debug)]
pub(super) struct Inbox {
    pub(super) datagrams: mpsc::Sender<Datagram>,
    pub(super) connections: mpsc::Sender<(DuplexStream, SocketAddr)>,
}

#[derive(Debug)]
pub(super) struct Datagram {
    pub(super) from: SocketAddr,
    pub(super) bytes: Vec<u8>,
    pub(super) arrives: Instant,
}

/// The outcome of routing a packet.
pub(super) enum Destination {
    Port(Inbox),
    /// The host is up, but no process has bound the port.
    ClosedPort,
    Lost,
}

impl SharedState {
    pub(super) fn new(rng_seed: u64) -> Self {
        Self(Arc::new(Mutex::new(State {
            names: BTreeMap::new(),
            hosts: BTreeMap::new(),
            cuts: BTreeSet::new(),
            latencies: BTreeMap::new(),
            loss: 0.0,
            rng: ChaCha8Rng::seed_from_u64(rng_seed),
        })))
    }

    pub(super) fn lock(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl State {
    /// Adds the host if it is new, and returns its address.
    pub(super) fn add_host(&mut self, name: &str) -> IpAddr {
        let count = u32::try_from(self.names.len()).expect("each host takes memory");
        let next = Ipv4Addr::from_bits(FIRST_ADDRESS.to_bits() + count);
        let ip = *self.names.entry(name.to_owned()).or_insert(next.into());
        self.hosts.entry(ip).or_default();
        ip
    }

    pub(super) fn look_up(&self, name: &str) -> Option<IpAddr> {
        self.names.get(name).copied()
    }

    pub(super) fn random(&mut self) -> u64 {
        self.rng.random()
    }

    pub(super) fn add_node(&mut self, ip: IpAddr, node: AbortHandle) {
        let host = self.host(ip);
        host.nodes.retain(|node| !node.is_finished());
        host.nodes.push(node);
    }

    /// Sets a host's power state, closes all its ports, and takes the abort handles of its running
    /// nodes.
    pub(super) fn take_nodes(&mut self, ip: IpAddr, power: Power) -> Vec<AbortHandle> {
        let host = self.host(ip);
        host.power = power;
        host.ports.clear();
        host.nodes.retain(|node| !node.is_finished());
        std::mem::take(&mut host.nodes)
    }

    /// Binds `port`, or any free port if it is 0. The port closes when the inbox's datagram
    /// receiver is dropped.
    pub(super) fn bind(&mut self, ip: IpAddr, port: u16, inbox: Inbox) -> io::Result<SocketAddr> {
        let host = self.host(ip);
        host.power = Power::On;
        let ports = &mut host.ports;
        ports.retain(|_, inbox| !inbox.datagrams.is_closed());
        let mut candidates = if port == 0 { DYNAMIC_PORTS } else { port..=port };
        let port = candidates.find(|port| !ports.contains_key(port));
        let port = port.ok_or(io::ErrorKind::AddrInUse)?;
        ports.insert(port, inbox);
        Ok(SocketAddr::new(ip, port))
    }

    /// Routes one packet, applying partitions and packet loss.
    pub(super) fn route(&mut self, from: IpAddr, to: SocketAddr) -> Destination {
        if !self.delivers(from, to.ip()) {
            return Destination::Lost;
        }
        match self.host(to.ip()).ports.get(&to.port()) {
            Some(inbox) if !inbox.datagrams.is_closed() => Destination::Port(inbox.clone()),
            _ => Destination::ClosedPort,
        }
    }

    pub(super) fn latency(&self, from: IpAddr, to: IpAddr) -> Duration {
        self.latencies.get(&(from, to)).copied().unwrap_or(DEFAULT_LATENCY)
    }

    /// Decides whether a packet reaches the host `to`, taking random loss into account.
    pub(super) fn delivers(&mut self, from: IpAddr, to: IpAddr) -> bool {
        self.connects(from, to) && (from == to || !self.rng.random_bool(self.loss))
    }

    /// Returns whether both hosts are up and no partition blocks this direction.
    pub(super) fn connects(&self, from: IpAddr, to: IpAddr) -> bool {
        self.is_on(from) && self.is_on(to) && !self.cuts.contains(&(from, to))
    }

    fn is_on(&self, ip: IpAddr) -> bool {
        self.hosts.get(&ip).is_some_and(|host| host.power == Power::On)
    }

    fn host(&mut self, ip: IpAddr) -> &mut HostState {
        self.hosts.get_mut(&ip).expect("hosts are never removed")
    }
}
