//! A simulated machine: its addresses, the configuration of its node, and its process.

use std::collections::VecDeque;
use std::net::SocketAddr;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use chisme_proto::{
    ClusterName, Config, Cookie, Endpoints, Identity, Instant, KeyRing, LeaseTime, LifelineId,
    MAX_DATAGRAM_AGE, MemberState, Node, NodeName, NodeState, SharedRecords, StretchedCookie, Term,
    variants,
};

use rand::RngExt;
use rand::rngs::ChaCha8Rng;

use super::clock::Clock;
use super::event::PendingProbe;
use super::icmp_limit::IcmpLimit;
use super::member::Member;
use super::network::Datagram;
use super::panics;
use super::process_log::ProcessLog;
use super::view::{SharedRegistry, View};
use crate::conditions::Answer;

/// The Unix time in milliseconds at which every simulation starts: 20 November 2026.
pub(crate) const EPOCH_MILLIS: i64 = 1_795_132_800_000;

/// The default socket buffer capacity, in datagrams. Datagrams that arrive while the buffer is full
/// are dropped.
pub(crate) const SOCKET_BUFFER: usize = 2_000;

/// The configuration of a machine's node. Changes take effect at its next start.
#[derive(Clone, Debug)]
pub struct Setup {
    /// The node's name. Default: the label of the machine, followed by `@sim` if it contains no
    /// host.
    pub name: NodeName,
    /// The settings of the node. All machines have the same keys by default, see [`keys`].
    pub config: Config,
    /// The addresses of its socket: at most one of each family.
    pub addresses: Vec<SocketAddr>,
    /// The addresses that the node advertises. Default: the addresses of its socket.
    pub advertised: Option<Vec<SocketAddr>>,
    /// How many seconds the wall clock is ahead. Negative if it is behind. A running node notices a
    /// change at its next DNS lookup.
    pub clock_offset: i64,
    /// The labels of its seed machines. Default: the seeds of the cluster.
    pub seeds: Option<Vec<String>>,
    /// Enters the node in a leader election with at most this many candidates. The run fails if
    /// there are two leaders at once.
    pub max_candidates: Option<usize>,
    /// The lease with which the node takes part in that election.
    pub lease: LeaseTime,
    /// The zone of the machine, as an index into the scenario's zones.
    pub(crate) zone: usize,
    /// Whether the node's lookups prefer the instances in its own zone.
    pub(crate) prefers_zone: bool,
}

impl Setup {
    fn new(label: &str, address: SocketAddr, config: Config) -> Self {
        let name = if label.contains('@') { label.to_owned() } else { format!("{label}@sim") };
        Self {
            name: NodeName::parse(&name).unwrap_or_else(|error| panic!("{error}")),
            config,
            addresses: vec![address],
            advertised: None,
            clock_offset: 0,
            seeds: None,
            max_candidates: None,
            lease: LeaseTime::DEFAULT,
            zone: 0,
            prefers_zone: false,
        }
    }

    /// Sets the clock to the time of the real host.
    ///
    /// # Panics
    /// If the system time is before 1970.
    pub fn set_real_time(&mut self) {
        let today = SystemTime::now().duration_since(UNIX_EPOCH).expect("the clock of the host");
        self.clock_offset = today.as_secs().cast_signed() - EPOCH_MILLIS / 1_000;
    }

    /// Returns the addresses that the node should advertise.
    pub(crate) fn endpoints(&self) -> Endpoints {
        let mut endpoints = Endpoints::default();
        for &addr in self.advertised.as_ref().unwrap_or(&self.addresses) {
            endpoints.add(addr);
        }
        endpoints
    }

    /// Returns the identity for a process that starts at `unix_millis`.
    fn identity(&self, unix_millis: u64, random: u32) -> Identity {
        let session = variants::session(unix_millis, random);
        Identity { name: self.name.clone(), session, endpoints: self.endpoints() }
    }
}

/// The default cluster cookie. It consists of 64 hex digits, so key stretching is skipped.
const COOKIE: &str = "c0c0c0c0c0c0c0c0c0c0c0c0c0c0c0c0c0c0c0c0c0c0c0c0c0c0c0c0c0c0c0c0";

/// Returns the default configuration for simulated nodes.
pub(super) fn default_config() -> Config {
    let mut config = Config::new(keys(COOKIE, "default"));
    config.shared_records = Some(SharedRecords::default());
    config
}

/// Derives the keys for a [`Setup`] from a cookie and a cluster name.
///
/// # Panics
/// If the cookie or the cluster name is invalid.
pub fn keys(cookie: &str, cluster_name: &str) -> KeyRing {
    let cookie = Cookie::new(cookie).unwrap_or_else(|error| panic!("{error}"));
    let name = ClusterName::parse(cluster_name).unwrap_or_else(|error| panic!("{error}"));
    KeyRing::new(&StretchedCookie::stretch(&cookie), &name)
}

/// A simulated machine, which runs at most one process at a time.
pub(crate) struct Host {
    pub(crate) label: String,
    pub(crate) setup: Setup,
    /// The addresses of the running process. Copied from `setup.addresses` at every start.
    pub(crate) bound: Vec<SocketAddr>,
    /// The addresses that the running process has advertised, and that the machine no longer has.
    pub(crate) lost_addresses: Vec<SocketAddr>,
    pub(crate) process: Option<Process>,
    /// Incremented at every process start, so that events meant for an earlier process can be
    /// discarded.
    pub(crate) run: u64,
    /// Whether the machine has power, so that its kernel responds even without a process.
    pub(crate) is_on: bool,
    pub(super) icmp_limit: IcmpLimit,
    /// The total running time of earlier processes.
    ran: Duration,
    /// The log of the current or most recent process.
    pub(crate) log: ProcessLog,
    /// The members declared down by any process on this machine. Only recorded while
    /// `World::keeps_events` is set.
    pub(crate) downs: Vec<(Instant, NodeName)>,
    pub(crate) clock: Clock,
    /// The freeze that the scenario's settings promise to tolerate, even if its timers cannot.
    pub(crate) max_freeze: Duration,
    /// The number of datagrams that the socket can hold.
    pub(crate) socket_buffer: usize,
    /// How long the process takes to handle one datagram.
    pub(crate) per_datagram: Duration,
    /// The number of datagrams dropped because the socket was full.
    pub(crate) overflowed: u64,
    /// The DNS fault on this machine, if there is one.
    pub(super) wrong_dns: Option<WrongDns>,
    /// The most recent probe sent from this machine. Attackers forge ICMP errors for this probe.
    pub(crate) last_probe: Option<PendingProbe>,
    /// The last non-empty DNS answer that the current process received.
    pub(crate) good_seeds: Vec<SocketAddr>,
    /// Whether the previous process had peers when it exited. This flag survives restarts, as it
    /// does in the real agent.
    had_peers: bool,
    /// A per-machine RNG, so that activity on other machines does not change this machine's random
    /// values.
    rng: ChaCha8Rng,
}

/// The state of a process. The playground page depends on the order of the variants.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ProcessState {
    /// The process is running.
    Running,
    /// The process is frozen.
    Frozen,
    /// The process was killed, and its host stayed up.
    Killed,
    /// The process died together with its host.
    PoweredOff,
    /// The process left the cluster gracefully and exited.
    Left,
}

/// A DNS fault on one machine.
#[derive(Clone, Debug)]
pub(super) struct WrongDns {
    pub(super) answer: Answer,
    /// The number of addresses in a partial answer.
    pub(super) addresses: usize,
    /// The machines in the same zone. With `Answer::Disjoint`, lookups return only these machines.
    pub(super) peers: Vec<usize>,
    /// The correct answer at the start of the fault.
    pub(super) before: Vec<SocketAddr>,
    /// The number of wrong answers returned so far.
    pub(super) wrong_answers: u64,
    pub(super) lookups: usize,
}

/// A running node.
pub(crate) struct Process {
    pub(crate) node: Member,
    since: Instant,
    /// The deadline last returned by the node's `poll_timeout`, converted to simulation time.
    pub(super) first_timer: Option<Instant>,
    /// The time of this process's pending wake-up in the event queue.
    pub(crate) wake: Option<Instant>,
    /// The number of active faults that freeze the process, which resumes when this drops to zero.
    /// `stalled` likewise counts the faults that only block socket reads.
    pub(crate) frozen: u32,
    pub(crate) stalled: u32,
    /// When the current freeze or stall began.
    pub(crate) stopped_reading: Instant,
    pub(crate) is_leaving: bool,
    /// Datagrams queued in the socket buffer, with their arrival times.
    pub(crate) inbox: VecDeque<(Instant, Datagram)>,
    /// The number of queued datagrams that must still be read before an overdue timer may fire.
    pub(crate) older_than_timer: Option<usize>,
    /// When the process will finish handling the current datagram.
    pub(crate) busy_until: Instant,
    /// Whether the next socket read is already scheduled.
    pub(crate) will_read: bool,
    /// Whether a seed lookup finished while the process was frozen.
    pub(crate) seeds_came: bool,
    /// The TCP connections that closed while the process was frozen, each with its `was_open` flag.
    pub(crate) ended_lifelines: Vec<(LifelineId, bool)>,
    /// The term in which the simulated application leads, until it resigns.
    pub(super) term: Option<HeldTerm>,
}

/// A term of the simulated application's job.
#[derive(Clone, Copy)]
pub(super) struct HeldTerm {
    pub(super) term: Term,
    /// When the term ends unless it is renewed, by the machine's own clock.
    pub(super) until: Instant,
}

impl Host {
    pub(crate) fn new(
        label: &str,
        address: SocketAddr,
        config: Config,
        rng: ChaCha8Rng,
        registry: &SharedRegistry,
    ) -> Self {
        Self {
            label: label.to_owned(),
            max_freeze: config.detector.busy_timeout,
            setup: Setup::new(label, address, config),
            bound: Vec::new(),
            lost_addresses: Vec::new(),
            process: None,
            run: 0,
            is_on: false,
            icmp_limit: IcmpLimit::default(),
            ran: Duration::ZERO,
            log: ProcessLog { view: View::new(registry), ..ProcessLog::default() },
            downs: Vec::new(),
            clock: Clock::default(),
            socket_buffer: SOCKET_BUFFER,
            per_datagram: Duration::ZERO,
            overflowed: 0,
            wrong_dns: None,
            last_probe: None,
            good_seeds: Vec::new(),
            had_peers: false,
            rng,
        }
    }

    /// Starts a new process, replacing any running process.
    pub(crate) fn start(&mut self, now: Instant) {
        let identity = self.setup.identity(self.unix_millis(now), self.rng.random());
        let local = self.clock.local(now);
        let mut config = self.setup.config.clone();
        config.had_peers = self.had_peers;
        let seed = self.rng.random();
        let node = panics::node(|| Node::new(config, identity, seed, local))
            .unwrap_or_else(|error| panic!("{}: {error}", self.label));
        let node = Member::Chisme(Box::new(node));
        self.ran = self.running_time(now);
        self.process = Some(Process {
            node,
            since: now,
            first_timer: None,
            wake: None,
            frozen: 0,
            stalled: 0,
            stopped_reading: now,
            is_leaving: false,
            inbox: VecDeque::new(),
            older_than_timer: None,
            busy_until: now,
            will_read: false,
            seeds_came: false,
            ended_lifelines: Vec::new(),
            term: None,
        });
        self.run += 1;
        self.lost_addresses.clear();
        self.good_seeds.clear();
        let mut view = std::mem::take(&mut self.log.view);
        view.clear();
        self.log = ProcessLog { view, ..ProcessLog::default() };
    }

    /// Returns this machine's wall clock time in Unix milliseconds, including any skew.
    pub(crate) fn unix_millis(&self, now: Instant) -> u64 {
        let shown = self.clock.unix_millis(now, EPOCH_MILLIS);
        let ahead = self.setup.clock_offset.saturating_mul(1_000);
        u64::try_from(shown.saturating_add(ahead)).unwrap_or(0)
    }

    /// Removes the process, saving its final status and whether it had peers.
    pub(crate) fn end(&mut self, now: Instant) {
        self.ran = self.running_time(now);
        if let Some(process) = self.process.take() {
            self.log.last_status = Some(process.node.status());
            if process.node.reach().state != NodeState::Joining {
                let members = process.node.members();
                self.had_peers = members.iter().any(|member| member.state != MemberState::Left);
            }
        }
    }

    /// Returns the total running time of all processes on this machine.
    pub(crate) fn running_time(&self, now: Instant) -> Duration {
        self.ran + self.process.as_ref().map_or(Duration::ZERO, |process| now - process.since)
    }

    /// Returns whether this machine's process overlapped in time with the process on `later`.
    /// Assumes that this machine was started only once, and before `later`.
    pub(crate) fn ran_beside(&self, later: &Self) -> bool {
        if self.process.is_some() {
            return true;
        }
        let Some(later) = &later.process else { return false };
        let Some((stopped, _)) = self.log.stopped else { return false };
        later.since <= stopped
    }

    pub(crate) fn is_frozen(&self) -> bool {
        self.process.as_ref().is_some_and(|process| process.frozen > 0)
    }

    /// Returns the source address for datagrams to `to`, if the socket supports that address
    /// family.
    pub(crate) fn source_for(&self, to: SocketAddr) -> Option<SocketAddr> {
        self.bound.iter().copied().find(|addr| addr.is_ipv4() == to.is_ipv4())
    }

    /// Returns the datagram if the process can read it immediately. Otherwise queues it, or drops
    /// it if the socket buffer is full.
    pub(crate) fn set_aside(&mut self, datagram: Datagram, now: Instant) -> Option<Datagram> {
        let process = self.process.as_mut()?;
        if process.reads_at_once(now) {
            return Some(datagram);
        }
        if process.inbox.len() < self.socket_buffer {
            process.inbox.push_back((now, datagram));
        } else {
            self.overflowed += 1;
        }
        None
    }
}

impl Process {
    /// Returns whether the process is neither frozen nor stalled.
    pub(crate) const fn reads(&self) -> bool {
        self.frozen == 0 && self.stalled == 0
    }

    /// Returns whether any datagrams that arrived before the timer came due are still queued. As in
    /// production, they are read before the timer fires.
    pub(crate) fn has_older_datagrams(&mut self) -> bool {
        *self.older_than_timer.get_or_insert(self.inbox.len()) > 0
    }

    /// Removes and returns the datagrams that the production driver finds stale after a pause.
    pub(super) fn take_stale_datagrams(&mut self, now: Instant) -> Vec<Datagram> {
        if !self.reads() || now - self.stopped_reading <= MAX_DATAGRAM_AGE {
            return Vec::new();
        }
        self.older_than_timer = None;
        let stale = self.inbox.partition_point(|(arrived, _)| now - *arrived > MAX_DATAGRAM_AGE);
        self.inbox.drain(..stale).map(|(_, datagram)| datagram).collect()
    }

    pub(super) fn has_timer_due(&self, now: Instant) -> bool {
        self.first_timer.is_some_and(|at| at <= now)
    }

    pub(super) fn reads_at_once(&self, now: Instant) -> bool {
        self.reads() && self.inbox.is_empty() && self.busy_until <= now
    }
}
