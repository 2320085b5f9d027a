//! One run: advances the faults, the network and the processes until the clients have returned or
//! something fails.
//!
//! Each process has its own tokio runtime. A run advances them in turns, one tick at a time.

mod capture; // panics and logs
mod exit; // what the end of a main function means for the run
pub(crate) mod schedule; // begins, aims and ends faults
mod supervisor; // starts, freezes and kills the process of one host
mod tasks; // the runtime of one process
mod watchdog; // notices a process that keeps time from advancing

use std::collections::{BTreeMap, BTreeSet};
use std::hash::RandomState;
use std::net::SocketAddr;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::sync::{Arc, mpsc};
use std::time::Duration;

use chisme::test_util::set_platform_hook;
use chisme_proto::Subject;
use chisme_test::internal::HostId;

use self::schedule::{Begun, Planned, Schedule};
use self::supervisor::Supervisor;
use crate::error::Cause;
use crate::escape::Notice;
use crate::host;
use crate::kernel::thread::{self, Cpu, ThreadKind};
use crate::simulation::{Describe, Simulation};
use crate::world::leases::{Holder, title};
use crate::world::lock;
use crate::world::locks::LockKind;
use crate::world::recovery::Streak;
use crate::world::timeline::{Source, Timeline};
use crate::world::{Checks, HostSpec, Role, World};

/// The stack of a run. It holds main functions, which get as much on the main thread of a program.
const STACK_BYTES: usize = 8 << 20;

pub(crate) struct Outcome {
    pub(crate) rng_seed: u64,
    /// The planned faults that have begun.
    pub(crate) faults: Vec<Begun>,
    pub(crate) timeline: Timeline,
    pub(crate) profile: Profile,
    /// What has happened outside of the simulation, and on which host first.
    pub(crate) notices: BTreeMap<Notice, String>,
    /// Explains a lock in a database that a dead connection still held at the end.
    pub(crate) abandoned_lock: Option<String>,
    /// An instance or client that still had a dead connection open at the end, and its peer.
    pub(crate) dead_connection: Option<(String, SocketAddr)>,
    pub(crate) is_libc_replaced: bool,
}

/// What a run reveals about the service.
#[derive(Default)]
pub(crate) struct Profile {
    pub(crate) hosts: Vec<HostSpec>,
    pub(crate) time_scale: Duration,
    /// When each job first had a leader, and each sharded service a key owner.
    pub(crate) first_held: BTreeMap<Subject, Duration>,
    /// When an instance first held each kind of lock in a database.
    pub(crate) first_locked: BTreeMap<LockKind, Duration>,
    /// The roles of the processes to which instances have sent anything.
    pub(crate) receivers: BTreeSet<Role>,
    pub(crate) checks: Checks,
}

impl Outcome {
    pub(crate) fn cause(&self) -> Option<&Cause> {
        Some(&self.timeline.breakdown.as_ref()?.cause)
    }

    pub(crate) fn fails_like(&self, other: &Self) -> bool {
        match (&self.timeline.breakdown, &other.timeline.breakdown) {
            (Some(one), Some(other)) => one.is_same(other),
            _ => false,
        }
    }

    /// Returns the plan that repeats this run.
    pub(crate) fn plan(&self) -> Vec<Planned> {
        self.faults.iter().map(Begun::repeat).collect()
    }
}

#[track_caller]
pub(crate) fn run(describe: Describe<'_>, rng_seed: u64, plan: Vec<Planned>) -> Outcome {
    assert!(
        tokio::runtime::Handle::try_current().is_err(),
        "a simulation has its own runtimes: use #[test] instead of #[tokio::test]"
    );
    set_platform_hook(host::current);
    #[cfg(feature = "tonic")]
    chisme_tonic::internal::set_connect_hook(crate::net::tonic::connect_if_simulated);
    capture::prepare();

    let (sender, watched) = mpsc::channel();
    // A thread keeps the keys of its `HashMap`s and the state of `rand::rng()`, so each run needs a
    // new one. The test's thread is the watchdog meanwhile.
    let name = std::thread::current().name().unwrap_or("simulation").to_owned();
    let result = std::thread::scope(|scope| {
        let builder = std::thread::Builder::new().name(name).stack_size(STACK_BYTES);
        let run = builder.spawn_scoped(scope, move || run_here(describe, rng_seed, plan, &sender));
        let run = run.expect("a run needs a thread");
        watchdog::watch(&watched);
        run.join()
    });
    result.unwrap_or_else(|panic| resume_unwind(panic))
}

fn run_here(
    describe: Describe<'_>,
    rng_seed: u64,
    plan: Vec<Planned>,
    watchdog: &mpsc::Sender<Arc<World>>,
) -> Outcome {
    thread::set_kind(ThreadKind::Run);
    Cpu::new(Duration::ZERO, rng_seed).load();
    // Draw the thread's keys now, so that they do not depend on which process needs them first.
    _ = RandomState::new();

    let mut simulation = Simulation::new(rng_seed);
    describe(&mut simulation);
    capture::panics();
    let _logs = capture::logs();
    let mut run = Run::new(simulation, rng_seed, plan);
    _ = watchdog.send(Arc::clone(&run.world));
    // Shut down after a panic too, because dropping a runtime would wait for its threads.
    let result = catch_unwind(AssertUnwindSafe(|| {
        while !run.world.has_failed() && !run.is_complete() {
            run.tick();
        }
    }));
    let unknown_seed = run.world.network.lock().unknown_seed();
    let outcome = run.finish();
    result.unwrap_or_else(|panic| resume_unwind(panic));
    // Nodes that never meet could pass a test for the wrong reason.
    if let Some(name) = unknown_seed {
        panic!("the simulation does not know the seed {name:?}: add it with Simulation::dns_name");
    }
    outcome
}

struct Run {
    world: Arc<World>,
    schedule: Schedule,
    /// Indexed by [`HostId`].
    supervisors: Vec<Supervisor>,
    profile: Profile,
}

impl Run {
    fn new(simulation: Simulation, rng_seed: u64, plan: Vec<Planned>) -> Self {
        let Simulation { network, processes, recovery } = simulation;
        let hosts = processes.iter().map(|(spec, _)| spec.clone()).collect();
        let world = Arc::new(World::new(rng_seed, hosts, network, recovery));
        for planned in &plan {
            planned.fault.validate(&world.names());
        }
        let mut supervisors = Vec::new();
        for (index, (_, main)) in processes.into_iter().enumerate() {
            supervisors.push(Supervisor::new(Arc::clone(&world), HostId(index), main));
        }
        Self { world, schedule: Schedule::new(plan), supervisors, profile: Profile::default() }
    }

    fn tick(&mut self) {
        let now = self.world.now();
        thread::set_now(now);
        thread::reset_spin_count();
        let gained = self.update_leases();
        self.note_locks();
        self.schedule.update(&self.world, &gained);
        for (supervisor, host) in self.supervisors.iter_mut().zip(&self.world.hosts) {
            if self.schedule.moves(&host.name) {
                supervisor.move_at_next_start();
            }
            supervisor.apply(&self.schedule.effects_on(&host.name));
            if supervisor.is_terminating() {
                lock(&self.world.recovery).note_pending_fault(now);
            }
        }
        self.deliver_packets();
        for (supervisor, host) in self.supervisors.iter().zip(&self.world.hosts) {
            if self.world.has_failed() {
                return;
            }
            supervisor.advance(&self.schedule.effects_on(&host.name));
        }
        if let Some(limit) = lock(&self.world.recovery).clients_overdue(now)
            && let Some(client) = self.unfinished_client()
        {
            self.world.fail(client, Cause::ClientHangs { limit });
        }
        self.world.end_tick();
    }

    /// Logs who has lost or gained a lease in the last tick, and returns the gains.
    fn update_leases(&mut self) -> Vec<Holder> {
        let changes = lock(&self.world.leases).update();
        for Holder { subject, host } in &changes.lost {
            self.world.log(*host, Source::Status, format!("is no longer {}", title(subject)));
        }
        for Holder { subject, host } in &changes.gained {
            self.world.log(*host, Source::Status, format!("becomes {}", title(subject)));
            self.profile.first_held.entry(subject.clone()).or_insert(self.world.now());
        }
        changes.gained
    }

    fn note_locks(&mut self) {
        for held in lock(&self.world.locks).all() {
            if self.world.role(held.holder) == Role::Service {
                self.profile.first_locked.entry(held.kind).or_insert(self.world.now());
            }
        }
    }

    fn deliver_packets(&mut self) {
        for (sender, receiver) in self.world.sends() {
            if self.world.role(sender) == Role::Service {
                self.profile.receivers.insert(self.world.role(receiver));
            }
        }
        let mut tcp = lock(&self.world.tcp);
        let mut network = self.world.network.lock();
        tcp.deliver(&mut network, self.world.now());
        lock(&self.world.udp).deliver(&mut network, &tcp.frozen, self.world.now());
        let mut recovery = lock(&self.world.recovery);
        if tcp.has_backlog(&network) {
            recovery.note_backlog(self.world.now());
        }
        for host in tcp.hosts_with_dead_connections() {
            recovery.note_dead_connection(host, self.world.now());
        }
    }

    fn unfinished_client(&self) -> Option<HostId> {
        self.supervisors.iter().position(Supervisor::is_unfinished_client).map(HostId)
    }

    fn is_complete(&self) -> bool {
        let whole_run = Streak { since: Duration::ZERO, until: self.world.now() };
        self.unfinished_client().is_none() && lock(&self.world.recovery).may_end(whole_run)
    }

    fn finish(self) -> Outcome {
        let Self { world, schedule, supervisors, .. } = self;
        // Take the timeline first, so that what the destructors do cannot change the outcome.
        let timeline = std::mem::take(&mut *lock(&world.timeline));
        let abandoned = lock(&world.locks).abandoned(&lock(&world.tcp)).cloned();
        let abandoned_lock = abandoned.map(|held| held.explain(world.name(held.holder)));
        let mut dead = lock(&world.tcp).stuck_callers().into_iter();
        let dead_connection = dead
            .find(|(host, _)| world.role(*host) != Role::Dependency)
            .map(|(host, peer)| (world.name(host).to_owned(), peer));
        if timeline.breakdown.is_some() && !world.is_stuck() {
            // If one of these tasks ends the program, its last report must have the real cause.
            lock(&world.timeline).breakdown.clone_from(&timeline.breakdown);
            supervisors.iter().for_each(Supervisor::look_for_shared_client);
        }
        supervisors.into_iter().for_each(Supervisor::shut_down);
        let mut notices = BTreeMap::new();
        for (notice, &host) in lock(&world.notices).iter() {
            notices.insert(notice.clone(), world.name(host).to_owned());
        }
        // The sockets hold wakers, whose runtimes refer back to the world.
        let _sockets = std::mem::take(&mut *lock(&world.tcp));
        let profile = Profile {
            hosts: world.hosts.clone(),
            time_scale: lock(&world.recovery).time_scale(),
            checks: *lock(&world.checks),
            ..self.profile
        };
        Outcome {
            rng_seed: world.rng_seed,
            faults: schedule.history,
            timeline,
            profile,
            notices,
            abandoned_lock,
            dead_connection,
            is_libc_replaced: thread::is_libc_replaced(),
        }
    }
}
