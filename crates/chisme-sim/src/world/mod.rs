//! The simulated world: machines, the network between them, their clocks, DNS answers, and one queue of events.
//!
//! The world does not depend on scenarios, faults or checks. An [`Observer`] sees everything that happens in it.
//!
//! - This module contains the [`World`]. `event_loop` executes its events, `machines` changes machines and links, `dns`
//!   answers lookups, `lifelines` simulates TCP connections, and `preformed` starts large clusters.
//! - `topology` models subnets and NATs, and `routing` sends datagrams through them. Most worlds have none.
//! - `event` contains the events of the `queue`. `network` decides whether and when a datagram arrives. `disturbance`
//!   records which machines are impaired.
//! - `host` is a machine with its `clock` and its process. The process runs a `member`: a production node or the
//!   `baseline`. Its `process_log` contains what it has reported, and `view` the members in it.
//! - `dissect` classifies datagrams, `hash` contains fast hashes, and `panics` attributes panics to nodes.

mod baseline;
mod candidates;
mod clock;
pub mod dissect;
mod disturbance;
mod dns;
mod event;
mod event_loop;
mod hash;
mod host;
mod host_probe;
mod icmp_limit;
mod lifelines;
mod machines;
mod member;
mod network;
pub(crate) mod panics;
mod preformed;
mod process_log;
mod queue;
mod routing;
#[cfg(test)]
pub(crate) mod tests;
mod topology;
mod view;

use std::any::Any;
use std::cell::OnceCell;
use std::collections::BTreeMap;
use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;

use chisme_proto::{
    Config, DEFAULT_PORT, Event, Input, Instant, NodeName, PublishError, Received, RequestId,
};
use rand::SeedableRng;
use rand::rngs::ChaCha8Rng;

pub(crate) use disturbance::{Disturbance, DisturbanceId, Disturbances, GRACE, before};
pub(crate) use event::{Held, Lifeline, Scheduled, Sent};
pub(crate) use hash::{Digest, FastMap};
pub(crate) use host::{EPOCH_MILLIS, Host, Process};
pub use host::{ProcessState, Setup, keys};
pub(crate) use member::Member;
pub use network::{Datagram, Network};
pub(crate) use network::{EffectCounts, NodeSet, Pulse, RuleId, Scope, in_order, part_of_all};
pub(crate) use process_log::label;
pub use process_log::{ProcessLog, describe};
use queue::Queue;
use routing::EphemeralPorts;
#[cfg(test)]
pub(crate) use topology::Route;
pub(crate) use topology::{Barrier, NatSettings, SubnetSettings, Topology};
use view::SharedRegistry;
pub(crate) use view::{SeenMember, View, change};

/// Sees everything that happens in a world, and changes nothing.
///
/// An observer that finds a broken rule calls [`World::broken`].
pub(crate) trait Observer: Any + Send {
    /// An event is taken from the queue.
    fn begins(&mut self, _: &World, _event: &Scheduled) {}

    /// A new process has started on a machine. None of its outputs was executed yet.
    fn started(&mut self, _: &World, _machine: usize) {}

    /// A process was frozen, or continues.
    fn frozen(&mut self, _: &World, _machine: usize, _is_frozen: bool) {}

    /// A node is asked to leave.
    fn leaves(&mut self, _: &World, _machine: usize) {}

    /// A process ends. It still exists.
    fn ends(&mut self, _: &World, _machine: usize, _how: ProcessState) {}

    /// A node gets an input.
    fn input(&mut self, _: &World, _machine: usize, _input: &Input<'_>) {}

    /// The node has handled the input. None of its outputs was executed yet.
    fn handled(&mut self, _: &World, _machine: usize) {}

    /// All outputs of a node were executed. These members have changed.
    fn drained(&mut self, _: &World, _machine: usize, _changed: &[NodeName]) {}

    /// A node reports an event to its user. Its record does not contain the event yet.
    fn event(&mut self, _: &World, _machine: usize, _event: &Event) {}

    /// A node hands a message to its user, or says that messages may be missing.
    fn received(&mut self, _: &World, _machine: usize, _received: &Received) {}

    /// A node answers a request to publish a message.
    fn published(
        &mut self,
        _: &World,
        _machine: usize,
        _request: RequestId,
        _result: Result<(), PublishError>,
    ) {
    }

    /// A machine sends a datagram, or the first bytes of a connection.
    fn sent(&mut self, _: &World, _sent: &Sent<'_>) {}

    /// All running nodes were told about each other.
    fn acquainted(&mut self, _: &World) {}
}

/// Machines and the network between them, in virtual time.
pub(crate) struct World {
    pub(crate) seed: u64,
    pub(crate) now: Instant,
    pub(crate) hosts: Vec<Host>,
    /// The machines by label.
    pub(crate) labels: BTreeMap<String, usize>,
    /// The machines by address. The order of iteration is not used.
    pub(crate) owners: FastMap<SocketAddr, usize>,
    /// The default settings of the nodes.
    config: Config,
    /// What the views of all nodes have in common.
    registry: SharedRegistry,
    pub(crate) network: Network,
    /// The subnets of the machines. None if each has one address that all others reach.
    pub(crate) topology: Option<Topology>,
    /// Datagrams that wait for an answer at a port of their own.
    ephemeral_ports: EphemeralPorts,
    pub(crate) disturbances: Disturbances,
    queue: Queue<Scheduled>,
    /// How often timers have fired without time passing.
    spins: usize,
    /// The labels of the seed machines.
    pub(crate) seeds: Vec<String>,
    /// How many machines were moved to a new address of their own.
    moves: u16,
    /// How many messages a scenario has published.
    messages: u64,
    /// The open TCP connections.
    lifelines: BTreeMap<(usize, chisme_proto::LifelineId), Lifeline>,
    /// Datagrams held back by clogged links.
    held: Vec<Held>,
    pub(crate) datagram_log: DatagramLog,
    /// How many events the queue has returned.
    pub(crate) events: u64,
    /// Whether the events of all nodes are kept. If not, only the last event of each node is.
    pub(crate) keeps_events: bool,
    pub(crate) observers: Vec<Box<dyn Observer>>,
    /// Whether a broken rule ends the run. If not, it panics, as a test expects.
    pub(crate) ends_if_broken: bool,
    /// Why the run has ended early.
    end: OnceCell<End>,
}

/// Why a run has ended early.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum End {
    /// A rule is broken that must hold at every moment.
    Broken(String),
    /// Nobody needs the result any more.
    Cancelled,
}

/// The datagrams that were sent, as far as a test asked to keep them.
#[derive(Default)]
pub(crate) struct DatagramLog {
    pub(crate) recording: bool,
    pub(crate) datagrams: Vec<Datagram>,
    /// Datagrams sent to addresses without a machine.
    pub(crate) astray: Vec<Datagram>,
    pub(crate) sent: u64,
    pub(crate) digest: Digest,
}

impl World {
    /// Creates a world without machines.
    pub(crate) fn new(seed: u64) -> Self {
        Self {
            seed,
            now: Instant::default(),
            hosts: Vec::new(),
            labels: BTreeMap::new(),
            owners: FastMap::default(),
            config: host::default_config(),
            registry: SharedRegistry::default(),
            network: Network::new(seed),
            topology: None,
            ephemeral_ports: EphemeralPorts::default(),
            disturbances: Disturbances::default(),
            queue: Queue::default(),
            spins: 0,
            seeds: vec!["n0".to_owned()],
            moves: 0,
            messages: 0,
            lifelines: BTreeMap::new(),
            held: Vec::new(),
            datagram_log: DatagramLog::default(),
            events: 0,
            keeps_events: true,
            observers: Vec::new(),
            ends_if_broken: false,
            end: OnceCell::new(),
        }
    }

    /// Returns the machine with a label. Creates it if needed, with the next free address in 10.0.0.0/16.
    pub(crate) fn machine(&mut self, label: &str) -> usize {
        if let Some(&index) = self.labels.get(label) {
            return index;
        }
        let index = self.hosts.len();
        let number = u16::try_from(index + 1).expect("a simulation has fewer than 65,535 machines");
        let [high, low] = number.to_be_bytes();
        let address = SocketAddr::from((Ipv4Addr::new(10, 0, high, low), DEFAULT_PORT));
        let mut rng = ChaCha8Rng::seed_from_u64(self.seed);
        rng.set_stream(u64::from(number));
        self.hosts.push(Host::new(label, address, self.config.clone(), rng, &self.registry));
        self.labels.insert(label.to_owned(), index);
        index
    }

    /// Returns the virtual time since the start.
    pub(crate) fn elapsed(&self) -> Duration {
        self.now - Instant::default()
    }

    /// Returns the true unix time in milliseconds.
    pub(crate) fn unix_millis(&self) -> u64 {
        EPOCH_MILLIS.unsigned_abs() + self.now.as_nanos() / 1_000_000
    }

    /// Returns the running time of all processes, added up.
    pub(crate) fn running_time(&self) -> Duration {
        self.hosts.iter().map(|host| host.running_time(self.now)).sum()
    }

    /// Returns all machines with a process, and their nodes.
    pub(crate) fn running(&self) -> impl Iterator<Item = (&Host, &Member)> {
        self.hosts.iter().filter_map(|host| Some((host, &host.process.as_ref()?.node)))
    }

    /// Says that a rule is broken. This ends the run, or the test.
    #[track_caller]
    pub(crate) fn broken(&self, what: &str) {
        let what = format!("after {:?}: {what}", self.elapsed());
        assert!(self.ends_if_broken, "{what}");
        // The first broken rule is the cause of others.
        _ = self.end.set(End::Broken(what));
    }

    /// Ends the run, because nobody needs its result any more.
    pub(crate) fn cancel(&self) {
        _ = self.end.set(End::Cancelled);
    }

    /// Returns why the run has ended early. Time then stands still.
    pub(crate) fn end(&self) -> Option<&End> {
        self.end.get()
    }

    /// Returns the first observer of a type.
    pub(crate) fn observer<T: Observer>(&self) -> Option<&T> {
        self.observers.iter().find_map(|observer| (&**observer as &dyn Any).downcast_ref())
    }

    /// Like [`observer`](Self::observer), to change it.
    pub(crate) fn observer_mut<T: Observer>(&mut self) -> Option<&mut T> {
        self.observers
            .iter_mut()
            .find_map(|observer| (&mut **observer as &mut dyn Any).downcast_mut())
    }

    /// Calls a method of each observer.
    fn notify(&mut self, call: impl Fn(&mut dyn Observer, &Self)) {
        let observers = std::mem::take(&mut self.observers);
        let mut notifying = Notifying { world: self, observers };
        for observer in &mut notifying.observers {
            call(&mut **observer, notifying.world);
        }
    }
}

/// Converts virtual time to seconds.
pub(crate) fn seconds(at: Instant) -> f64 {
    at.as_nanos() as f64 / 1e9
}

/// Puts the observers back into their world, even if one of them panics.
struct Notifying<'a> {
    world: &'a mut World,
    observers: Vec<Box<dyn Observer>>,
}

impl Drop for Notifying<'_> {
    fn drop(&mut self) {
        self.world.observers = std::mem::take(&mut self.observers);
    }
}
