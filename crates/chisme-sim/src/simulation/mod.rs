//! The test API: a simulated cluster with fault injection and invariant checks.
//!
//! This module has the methods that change machines and links, and that advance time. `state` reads
//! the cluster's state, and `assertions` checks it. `builder` creates clusters, and `random_seeds`
//! selects seeds and builds the command that reproduces a failure.

mod assertions;
mod builder;
mod history;
mod random_seeds;
mod state;

use std::fmt::Display;
use std::net::SocketAddr;
use std::time::Duration;

use chisme_proto::{Command, Contact, Instant, NodeName, RecordEdit, RequestId};

use crate::faults::{FaultId, Faults};
use crate::millis;
use crate::observers::{Deliveries, EventOrder, check_snapshots};
use crate::scenario::{Link, ScenarioError, TimedFault, validate};
use crate::world::{
    Datagram, NodeSet, RuleId, Scope, Setup, SimNetwork, World, checked_fraction, panics,
};
pub use builder::{SimClusterBuilder, check};
pub use random_seeds::{few_seeds, seeds};

/// How often `run_until` evaluates its condition, in virtual time.
const CHECK_INTERVAL: Duration = millis(10);

/// A cluster of nodes in virtual time. The same seed and the same calls give the same run.
///
/// [`setup`](Self::setup), [`start`](Self::start) and [`move_to`](Self::move_to) create a machine
/// if its label is new. All other methods panic if there is no machine with the label; only seeds
/// may name machines that do not exist. Every failed assertion prints the command that repeats the
/// run.
pub struct SimCluster {
    pub(crate) world: World,
    pub(crate) faults: Faults,
    /// The link rules added by `partition` and `hold`, which `heal` removes.
    cuts: Vec<RuleId>,
    requests: u64,
}

impl SimCluster {
    /// Creates a cluster without machines.
    pub fn new(seed: u64) -> Self {
        let mut world = World::new(seed);
        world.observe(EventOrder);
        world.observe(Deliveries::default());
        Self { world, faults: Faults::new(seed), cuts: Vec::new(), requests: 0 }
    }

    /// Creates a cluster in which `n0`, `n1` and so on start at once, with `n0` as the seed node.
    pub fn of(nodes: usize, seed: u64) -> Self {
        Self::builder().nodes(nodes).rng_seed(seed).build()
    }

    /// Returns the configuration that the node of a machine uses from its next start on. Creates
    /// the machine if needed, with the next free address in 10.0.0.0/16 and the default port.
    pub fn setup(&mut self, label: &str) -> &mut Setup {
        let index = self.world.machine(label);
        &mut self.world.hosts[index].setup
    }

    /// Sets the machines that a seed lookup returns from now on. They may be stopped or not exist
    /// yet.
    pub fn set_seed_nodes(&mut self, labels: &[&str]) {
        self.world.seeds = labels.iter().map(|&label| label.to_owned()).collect();
    }

    /// Starts the node of a machine and creates the machine if needed. Panics if a process already
    /// runs on it or at one of its addresses.
    pub fn start(&mut self, label: &str) {
        let index = self.world.machine(label);
        let hosts = &self.world.hosts;
        assert!(hosts[index].process.is_none(), "{label} is already running");
        for &addr in &hosts[index].setup.addresses {
            let holder = self.world.machine_by_addr.get(&addr).map(|&machine| &hosts[machine]);
            if let Some(holder) = holder.filter(|host| host.process.is_some()) {
                panic!("{label} cannot start at {addr}: {} runs there", holder.label);
            }
        }
        self.world.start(index);
    }

    /// Kills a process, as SIGKILL does. Its host closes its connections, so peers detect the exit
    /// within milliseconds.
    pub fn kill(&mut self, label: &str) {
        let index = self.index(label);
        assert!(self.world.kill(index), "{label} is not running");
    }

    /// Powers off a host. Peers get no answer at all, and need about 4 s to detect that.
    pub fn power_off(&mut self, label: &str) {
        let index = self.index(label);
        assert!(self.world.power_off(index), "{label} is not running");
    }

    /// Powers off the host and starts another process with a new session at the same moment.
    pub fn restart(&mut self, label: &str) {
        self.power_off(label);
        self.start(label);
    }

    /// Sets another address for the next process of a machine. Creates the machine if needed.
    pub fn move_to(&mut self, label: &str, address: &str) {
        let Ok(addr) = address.parse() else {
            panic!("{address:?} is not an address and a port, such as \"10.0.0.9:4747\"")
        };
        self.setup(label).addresses = vec![addr];
    }

    /// Makes a node leave gracefully. Its process ends when the node reports that it has stopped.
    pub fn leave(&mut self, label: &str) {
        self.command(label, Command::Leave);
    }

    /// Passes a command to a node.
    pub fn command(&mut self, label: &str, command: Command) {
        let index = self.index(label);
        assert!(self.world.hosts[index].process.is_some(), "{label} is not running");
        assert!(!self.world.hosts[index].is_frozen(), "{label} is frozen");
        self.world.command(index, command);
    }

    /// Makes a node connect to these machines. The result is stored in the node's
    /// [`log`](Self::log).
    pub fn connect(&mut self, label: &str, to: &[&str]) -> RequestId {
        let contacts = to.iter().map(|to| Contact::from(self.address(to)));
        self.connect_to(label, contacts.collect())
    }

    /// Makes a node connect to these contacts. The result is stored in the node's
    /// [`log`](Self::log).
    pub fn connect_to(&mut self, label: &str, contacts: Vec<Contact>) -> RequestId {
        let request = self.request();
        self.command(label, Command::Connect { request, contacts });
        request
    }

    /// Makes a node measure the round-trip time to a member. The result is stored in the node's
    /// [`log`](Self::log).
    pub fn ping(&mut self, label: &str, member: &str) -> RequestId {
        let request = self.request();
        let name: NodeName = self.host(member).setup.name.clone();
        self.command(label, Command::Ping { request, name });
        request
    }

    /// Makes a node remove a failed member from the cluster for good.
    pub fn forget(&mut self, label: &str, member: &str) {
        let name = self.host(member).setup.name.clone();
        self.command(label, Command::Forget(name));
    }

    /// Changes the tags or services that a node publishes. The result is stored in the node's
    /// [`log`](Self::log).
    pub fn edit_record(&mut self, label: &str, edit: RecordEdit) -> RequestId {
        let request = self.request();
        self.command(label, Command::EditRecord { request, edit });
        request
    }

    /// Sends a message from a node to all members. The result is stored in the node's
    /// [`log`](Self::log).
    pub fn publish(&mut self, label: &str, topic: &str, data: &str) -> RequestId {
        let request = self.request();
        let topic = topic.to_owned();
        let data = data.as_bytes().to_vec();
        self.command(label, Command::Publish { request, topic, data });
        request
    }

    const fn request(&mut self) -> RequestId {
        self.requests += 1;
        RequestId(self.requests)
    }

    /// Freezes a process as SIGSTOP does. Datagrams wait in its socket and its timers do not fire.
    pub fn freeze(&mut self, label: &str) {
        let index = self.index(label);
        assert!(self.world.freeze(index), "{label} is not running");
    }

    /// Resumes a frozen process. It first reads waiting datagrams, then its timers fire. Panics
    /// if the process is not frozen.
    pub fn thaw(&mut self, label: &str) {
        let index = self.index(label);
        assert!(self.world.hosts[index].is_frozen(), "{label} is not frozen");
        self.world.thaw(index);
    }

    /// Stops a process from reading its socket. Its timers still fire.
    pub fn stall(&mut self, label: &str) {
        let index = self.index(label);
        assert!(self.world.stall(index), "{label} is not running");
    }

    /// Lets a stalled process read again, beginning with waiting datagrams. Panics if the process
    /// is not stalled.
    pub fn unstall(&mut self, label: &str) {
        let index = self.index(label);
        let process = self.world.hosts[index].process.as_ref();
        let is_stalled = process.is_some_and(|process| process.stalled > 0);
        assert!(is_stalled, "{label} is not stalled");
        self.world.unstall(index);
    }

    /// Partitions these machines from all others in both directions, in addition to earlier
    /// partitions. A machine that starts later needs a [`setup`](Self::setup) first; this applies
    /// to all partitions.
    ///
    /// # Panics
    /// If either side of the partition is empty.
    pub fn partition(&mut self, inside: &[&str]) {
        self.cut(self.border_of(inside), Link::cut());
    }

    /// Drops datagrams that `from` sends to `to`. The opposite direction stays open.
    ///
    /// # Panics
    /// If there is no link from one group to the other.
    pub fn partition_oneway(&mut self, from: &[&str], to: &[&str]) {
        let has_link = from.iter().any(|sender| to.iter().any(|receiver| sender != receiver));
        assert!(has_link, "a cut from {from:?} to {to:?} has no effect");
        let links = Scope::Between(self.set_of(from), self.set_of(to));
        self.cut(links, Link::cut());
    }

    /// Isolates one machine from all others.
    pub fn isolate(&mut self, label: &str) {
        self.partition(&[label]);
    }

    /// Holds datagrams between these machines and all others back until [`heal`](Self::heal).
    pub fn hold(&mut self, inside: &[&str]) {
        self.cut(self.border_of(inside), Link::clogged());
    }

    fn cut(&mut self, scope: Scope, link: Link) {
        self.cuts.push(self.world.rule(scope, link, None));
    }

    /// Returns the links between the machines in `inside` and all other machines.
    fn border_of(&self, inside: &[&str]) -> Scope {
        let border = Scope::Across(self.set_of(inside));
        assert!(!inside.is_empty(), "the partition is empty: name at least one machine");
        let has_outside = self.world.hosts.iter().any(|host| !inside.contains(&&*host.label));
        assert!(has_outside, "a partition of {inside:?} has no effect: it includes every machine");
        border
    }

    fn set_of(&self, labels: &[&str]) -> NodeSet {
        let numbers: Vec<usize> = labels.iter().map(|label| self.index(label)).collect();
        NodeSet::of(&numbers)
    }

    /// Heals all partitions and delivers the datagrams held back. That includes the active faults
    /// of [`begin_fault`](Self::begin_fault) that block links: partitions, `flip_flop`, `swizzle`,
    /// and links that clog or reject. Loss, latency and other impairments stay.
    pub fn heal(&mut self) {
        self.faults.end_cuts(&mut self.world);
        for id in std::mem::take(&mut self.cuts) {
            self.world.network.remove(id);
        }
        self.world.release();
    }

    /// Sets the fraction of datagrams lost from now on. Panics if it is not between 0.0 and 1.0.
    pub fn loss(&mut self, part: f64) {
        self.world.network.loss = checked_fraction("loss", part);
    }

    /// Returns the settings of the network.
    pub const fn network(&mut self) -> &mut SimNetwork {
        &mut self.world.network
    }

    /// Delivers a payload to a machine with `from` as its source address, even if another machine
    /// has it.
    pub fn inject(&mut self, from: SocketAddr, to: &str, bytes: &[u8]) {
        let index = self.index(to);
        let to = self.world.hosts[index].source_for(from).expect("an address of that family");
        self.world.inject(index, Datagram { from, to, bytes: bytes.to_vec(), swim: None });
    }

    /// Keeps every datagram sent from now on, for [`recorded`](Self::recorded).
    pub const fn record_datagrams(&mut self) {
        self.world.datagram_log.recording = true;
    }

    /// Injects a fault of the kinds that scenario files support.
    ///
    /// `fault` is a [`Fault`](crate::scenario::Fault) that begins now, a [`TimedFault`], or the
    /// text of a `[[fault]]` table, in which `at` counts from now. The fault takes effect while
    /// time passes, together with all other faults.
    ///
    /// Groups are resolved now. Node numbers refer to the existing machines in order of creation.
    /// `zone:NAME` refers to the zones set with [`zones`](Self::zones).
    ///
    /// If a fault starts a second node with a used name or at a used address, it creates new
    /// machines `x0`, `x1` and so on. Groups of later faults include them.
    ///
    /// # Panics
    ///
    /// If the text is not a valid fault; the message contains line and key. If a group is invalid
    /// or empty, a number is out of range, or the fault would have no effect; the message contains
    /// the fault and the group or number.
    ///
    /// ```
    /// use chisme_sim::{SimCluster, scenario::Fault, secs};
    ///
    /// let mut cluster = SimCluster::builder().nodes(8).rng_seed(3).formed();
    /// cluster.begin_fault(
    ///     "for = '20s'\nlink = { from = 'node[1]', to = 'rest', is = { loss = 0.3 } }",
    /// );
    /// let frozen = cluster.begin_fault(Fault::Freeze("node[5..7]".parse()?));
    /// cluster.run_for(secs(15));
    /// assert_eq!(cluster.end_fault(frozen), 2, "it has frozen two processes");
    /// cluster.expect_complete_within(secs(30));
    /// # Ok::<(), chisme_sim::scenario::GroupError>(())
    /// ```
    pub fn begin_fault<F: TryInto<TimedFault, Error: Display>>(&mut self, fault: F) -> FaultId {
        let timed = fault.try_into().unwrap_or_else(|error| panic!("not a fault: {error}"));
        let possible = validate::fault(&timed, self.world.hosts.len(), &self.faults.zones, true);
        if let Err(ScenarioError::Meaning { problem, .. }) = possible {
            panic!("{}: {problem}", timed.fault);
        }
        let id = self.faults.plan(timed, &mut self.world);
        self.faults.act_until(self.world.now, &mut self.world);
        id
    }

    /// Ends a fault, or cancels it if it has not begun.
    ///
    /// Links, sockets, clock rates and DNS return to normal. Frozen and stalled processes continue.
    /// Killed and powered-off processes are started again. Momentary effects, such as a restart,
    /// are not undone. Returns how often the fault had an effect, counted in datagrams, processes
    /// or answers.
    ///
    /// # Panics
    ///
    /// If the fault belongs to another cluster.
    pub fn end_fault(&mut self, id: FaultId) -> u64 {
        self.faults.stop(id, &mut self.world)
    }

    /// Sets the zones of all machines: machine `i` is in zone `zones[i % zones.len()]`.
    pub fn zones(&mut self, zones: &[&str]) {
        self.faults.zones = zones.iter().map(|&zone| zone.to_owned()).collect();
    }

    /// Runs the cluster for this long.
    pub fn run_for(&mut self, time: Duration) {
        self.run_to(self.world.now + time);
        check_snapshots(&self.world);
    }

    /// Runs the cluster for this long, as a part of a real network. Returns the datagrams for
    /// addresses without a machine. Pass in the replies of real processes with
    /// [`inject`](Self::inject). No events are kept.
    pub fn run_live(&mut self, time: Duration) -> Vec<Datagram> {
        self.world.keeps_events = false;
        self.run_to(self.world.now + time);
        std::mem::take(&mut self.world.datagram_log.astray)
    }

    /// Advances to `end`, applying faults as they come due. Unlike [`run_for`](Self::run_for), this
    /// skips the snapshot check.
    pub(crate) fn run_to(&mut self, end: Instant) {
        self.world.network.check();
        while let Some(at) = self.faults.next_act().filter(|at| *at <= end) {
            self.world.run_to(at);
            if self.world.end().is_some() {
                return;
            }
            self.faults.act_until(at, &mut self.world);
        }
        self.world.run_to(end);
    }

    /// Runs until no fault action is pending. An endless attack would loop forever, but scenarios
    /// require every attack to have a duration.
    pub(crate) fn run_faults(&mut self) {
        while let Some(at) = self.faults.next_act()
            && self.world.end().is_none()
        {
            self.run_for(at.saturating_since(self.world.now));
        }
    }

    /// Runs until the condition holds or the limit is reached. Returns whether the condition holds.
    pub fn run_until(&mut self, limit: Duration, condition: impl Fn(&Self) -> bool) -> bool {
        let end = self.world.now + limit;
        let mut holds = condition(self);
        while !holds && self.world.now < end && self.world.end().is_none() {
            self.run_to((self.world.now + CHECK_INTERVAL).min(end));
            holds = condition(self);
        }
        check_snapshots(&self.world);
        holds
    }
}

impl Drop for SimCluster {
    fn drop(&mut self) {
        // If a test is failing, print the command that reproduces the failure. Skip this under the
        // scenario runner, which catches and reports panics itself.
        if std::thread::panicking() && !panics::are_caught() {
            let again = random_seeds::command(self.world.seed);
            eprintln!("this was seed {} at {:?}; again: {again}", self.rng_seed(), self.elapsed());
        }
    }
}
