//! The simulated world: machines, the network between them, their clocks, DNS answers, and one
//! queue of events.
//!
//! The world does not depend on scenarios, faults or checks. An [`Observer`] sees everything that
//! happens in it.

mod calls; // plays an application that looks up a service
mod candidates; // plays an application that campaigns for a job
mod clock; // a machine's clocks
pub mod dissect; // classifies datagrams
mod dns; // answers lookups
mod event; // the entries of the queue
mod event_loop; // executes the events
mod hash; // fast hashes
mod host; // a machine and its process
mod host_probe; // how a kernel answers a TCP probe
mod icmp_limit; // a kernel's rate limit for ICMP errors
mod lifelines; // simulates TCP connections
mod machines; // changes machines and links
mod member; // the node that a process runs
mod network; // decides whether and when a datagram arrives
pub(crate) mod panics; // attributes panics to nodes
mod preformed; // starts large clusters
mod process_log; // stores a process's outputs
mod quality; // rates the links
mod queue; // orders events by time
mod routing; // sends datagrams through the topology
#[cfg(test)]
pub(crate) mod tests;
mod topology; // optional subnets and NATs
mod view; // rebuilds a node's member list from its events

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

pub(crate) use event::{Held, Lifeline, Scheduled, Sent};
pub(crate) use hash::{Digest, FastMap};
pub(crate) use host::{EPOCH_MILLIS, Host, Process};
pub use host::{ProcessState, Setup, keys};
pub(crate) use member::Member;
pub use network::{Datagram, SimNetwork};
pub(crate) use network::{
    EffectCounts, NodeSet, Pulse, RuleId, Scope, assert_latency_range, checked_fraction,
};
pub(crate) use process_log::label;
pub use process_log::{ProcessLog, describe, describe_cause};
pub(crate) use quality::{Position, Quality, When};
use queue::Queue;
use routing::EphemeralPorts;
#[cfg(test)]
pub(crate) use topology::Route;
pub(crate) use topology::{Barrier, NatSettings, SubnetSettings, Topology};
use view::SharedRegistry;
pub(crate) use view::{SeenMember, View, change};

/// Read-only hooks that are called for everything that happens in a [`World`].
///
/// An observer reports an invariant violation by calling [`World::report_violation`].
pub(crate) trait Observer: Any + Send {
    /// Called before a queued event is executed.
    fn begins(&mut self, _: &World, _event: &Scheduled) {}

    /// Called when a process starts, before any of its outputs are executed.
    fn started(&mut self, _: &World, _machine: usize) {}

    /// Called when a process is frozen or resumed.
    fn frozen(&mut self, _: &World, _machine: usize, _is_frozen: bool) {}

    /// Called before faults begin, end or take a step.
    fn faults_due(&mut self, _: &World) {}

    /// Called after faults have begun, ended or taken a step.
    fn faults_changed(&mut self, _: &World) {}

    /// Called before the observer's results are read, because time passes without events, too.
    fn catch_up(&mut self, _: &World) {}

    /// Called when a node is asked to leave.
    fn leaves(&mut self, _: &World, _machine: usize) {}

    /// Called when a process exits, before it is removed from its host.
    fn ends(&mut self, _: &World, _machine: usize, _how: ProcessState) {}

    /// Called before a node handles an input.
    fn input(&mut self, _: &World, _machine: usize, _input: &Input<'_>) {}

    /// Called after a node handles an input, before its outputs are executed.
    fn handled(&mut self, _: &World, _machine: usize) {}

    /// Called after all of a node's outputs have been executed, with the names of the members that
    /// changed.
    fn drained(&mut self, _: &World, _machine: usize, _changed: &[NodeName]) {}

    /// Called when a node emits an event, before the event is added to the process log.
    fn event(&mut self, _: &World, _machine: usize, _event: &Event) {}

    /// Called when a node delivers a message or `Missed` to its application.
    fn received(&mut self, _: &World, _machine: usize, _received: &Received) {}

    /// Called when a publish request completes.
    fn published(
        &mut self,
        _: &World,
        _machine: usize,
        _request: RequestId,
        _result: Result<(), PublishError>,
    ) {
    }

    /// Called when a machine sends a datagram or opens a TCP connection.
    fn sent(&mut self, _: &World, _sent: &Sent<'_>) {}

    /// Called after `World::preform` has given every node the full member list.
    fn acquainted(&mut self, _: &World) {}
}

/// The simulated machines and the network that connects them, all running in virtual time.
pub(crate) struct World {
    pub(crate) seed: u64,
    pub(crate) now: Instant,
    pub(crate) hosts: Vec<Host>,
    /// Maps labels to machine indices.
    pub(crate) labels: BTreeMap<String, usize>,
    /// Maps addresses to machine indices. Nothing depends on the iteration order.
    pub(crate) machine_by_addr: FastMap<SocketAddr, usize>,
    /// The default node configuration.
    pub(crate) config: Config,
    /// The interned names and sessions, shared by all nodes' views.
    registry: SharedRegistry,
    pub(crate) network: SimNetwork,
    /// The subnet layout. `None` means a flat network in which all machines can reach each other.
    pub(crate) topology: Option<Topology>,
    /// The ephemeral ports that await a reply.
    ephemeral_ports: EphemeralPorts,
    queue: Queue<Scheduled>,
    /// The number of timers that have fired at the current instant. Used to detect busy loops.
    spins: usize,
    /// The labels of the seed machines.
    pub(crate) seeds: Vec<String>,
    /// The machine that leads the job, or has led it last.
    pub(crate) latest_leader: Option<usize>,
    /// How many fresh addresses `readdress` has allocated.
    moves: u16,
    /// How many messages a scenario has published.
    messages: u64,
    /// The open TCP connections.
    lifelines: BTreeMap<(usize, chisme_proto::LifelineId), Lifeline>,
    /// Datagrams held back by clogged links.
    held: Vec<Held>,
    /// When a clogged link has last delivered a datagram that it had held back.
    pub(crate) last_release: Instant,
    pub(crate) datagram_log: DatagramLog,
    /// The number of events executed so far.
    pub(crate) events: u64,
    /// Whether process logs keep every event, rather than just the latest.
    pub(crate) keeps_events: bool,
    pub(crate) observers: Vec<Box<dyn Observer>>,
    /// Whether an invariant violation ends the run cleanly instead of panicking.
    pub(crate) ends_on_violation: bool,
    /// Why the run ended early, if it did.
    end: OnceCell<End>,
}

/// Why a run ended early.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum End {
    /// An invariant was violated.
    Violation(String),
    /// The caller cancelled the run.
    Cancelled,
}

/// Counts and hashes all sent datagrams. Also keeps copies while `recording` is set.
#[derive(Default)]
pub(crate) struct DatagramLog {
    pub(crate) recording: bool,
    pub(crate) datagrams: Vec<Datagram>,
    /// Datagrams sent to addresses that belong to no machine.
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
            machine_by_addr: FastMap::default(),
            config: host::default_config(),
            registry: SharedRegistry::default(),
            network: SimNetwork::new(seed),
            topology: None,
            ephemeral_ports: EphemeralPorts::default(),
            queue: Queue::default(),
            spins: 0,
            seeds: vec!["n0".to_owned()],
            latest_leader: None,
            moves: 0,
            messages: 0,
            lifelines: BTreeMap::new(),
            held: Vec::new(),
            last_release: Instant::default(),
            datagram_log: DatagramLog::default(),
            events: 0,
            keeps_events: true,
            observers: Vec::new(),
            ends_on_violation: false,
            end: OnceCell::new(),
        }
    }

    /// Returns the index of the machine with `label`. Creates the machine if needed, with the next
    /// free address in 10.0.0.0/16.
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

    /// Returns the simulated Unix time in milliseconds, without any machine's clock skew.
    pub(crate) fn unix_millis(&self) -> u64 {
        EPOCH_MILLIS.unsigned_abs() + self.now.as_nanos() / 1_000_000
    }

    /// Returns the total running time of all processes.
    pub(crate) fn running_time(&self) -> Duration {
        self.hosts.iter().map(|host| host.running_time(self.now)).sum()
    }

    /// Returns each machine that is running a process, together with its node.
    pub(crate) fn running(&self) -> impl Iterator<Item = (&Host, &Member)> {
        self.hosts.iter().filter_map(|host| Some((host, &host.process.as_ref()?.node)))
    }

    /// Reports an invariant violation. Ends the run if `ends_on_violation` is set, and panics
    /// otherwise.
    #[track_caller]
    pub(crate) fn report_violation(&self, what: &str) {
        let what = format!("after {:?}: {what}", self.elapsed());
        assert!(self.ends_on_violation, "{what}");
        // Keep only the first violation, since later ones are likely to be its consequences.
        _ = self.end.set(End::Violation(what));
    }

    /// Cancels the run, unless it has already ended.
    pub(crate) fn cancel(&self) {
        _ = self.end.set(End::Cancelled);
    }

    /// Returns why the run ended early, if it did. Virtual time stops advancing at that point.
    pub(crate) fn end(&self) -> Option<&End> {
        self.end.get()
    }

    /// Returns the first observer of type `T`.
    pub(crate) fn observer<T: Observer>(&self) -> Option<&T> {
        self.observers.iter().find_map(|observer| (&**observer as &dyn Any).downcast_ref())
    }

    /// Like [`observer`](Self::observer), but returns a mutable reference.
    pub(crate) fn observer_mut<T: Observer>(&mut self) -> Option<&mut T> {
        self.observers
            .iter_mut()
            .find_map(|observer| (&mut **observer as &mut dyn Any).downcast_mut())
    }

    /// Invokes `call` on each observer.
    pub(crate) fn notify(&mut self, call: impl Fn(&mut dyn Observer, &Self)) {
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

/// A drop guard that moves the observers back into the world, even if one of them panics.
struct Notifying<'a> {
    world: &'a mut World,
    observers: Vec<Box<dyn Observer>>,
}

impl Drop for Notifying<'_> {
    fn drop(&mut self) {
        self.world.observers = std::mem::take(&mut self.observers);
    }
}
