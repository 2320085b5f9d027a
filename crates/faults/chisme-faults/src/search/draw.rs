//! Draws the random faults of one run. All times are multiples of the service's time scale.

use std::ops::Range;
use std::time::Duration;

use rand::rngs::ChaCha8Rng;
use rand::seq::{IndexedRandom, IteratorRandom, SliceRandom};
use rand::{RngExt, SeedableRng};

use crate::fault::{Address, Effect, Fault, FaultKind};
use crate::run::Profile;
use crate::run::schedule::{Aim, Moment, Planned};
use crate::world::recovery::STABLE_SCALES;
use crate::world::{HostSpec, Role};

/// For how many time scales new faults begin, once the service works.
const WINDOW_SCALES: u32 = 4;

/// An aimed fault hits one of the target's next so many sends.
pub(crate) const AIMED_SENDS: u32 = 6;

/// The lengths of faults in time scales, with their weights: faults that no failure detector
/// notices, faults that cause a failover, and a few long outages.
const LENGTHS: [(Range<f64>, u32); 3] = [(0.02..0.5, 30), (0.5..3.0, 69), (8.0..20.0, 1)];

/// The latencies of slow links, in time scales.
const LATENCIES: [f64; 5] = [0.0125, 0.05, 0.1, 0.25, 0.75];

const LOSSES: [f64; 3] = [0.1, 0.3, 0.6];

/// The kinds of which each fault has one. The other kinds modify a fault.
const BASIC_KINDS: [FaultKind; 10] = [
    FaultKind::Partition,
    FaultKind::PartitionOneway,
    FaultKind::Delay,
    FaultKind::Loss,
    FaultKind::Reset,
    FaultKind::Blackhole,
    FaultKind::Freeze,
    FaultKind::Terminate,
    FaultKind::Kill,
    FaultKind::PowerOff,
];

/// The shares of the runs that are a rolling restart, that begin with a fault during the start-up,
/// and in which stopped instances restart at new addresses.
const ROLLING_SHARE: f64 = 0.05;
const STARTUP_SHARE: f64 = 0.25;
const NEW_ADDRESS_SHARE: f64 = 0.5;

/// Of the faults that precede the start-up: the share that becomes a partition, and their length in
/// time scales. Without these, a default search often missed a node that founds its own cluster.
const STARTUP_PARTITION_SHARE: f64 = 0.5;
const STARTUP_LENGTH: Range<f64> = 1.0..3.0;

/// If the service takes locks in a database: the share of the runs with a fault that aims at the
/// first such lock, and the share of those faults that are a power loss. A migration holds its lock
/// for a few milliseconds, once, and 200 runs without this aim did not hit that moment.
const LOCK_SHARE: f64 = 0.25;
const LOCK_POWER_OFF_SHARE: f64 = 0.5;

/// How long a rolling restart keeps an instance down, and waits for the next, in time scales.
const ROLLING_STEP: Range<f64> = 0.05..0.5;

/// The faults that a service promises to survive.
#[derive(Debug)]
pub(crate) struct Limits {
    pub(crate) omitted: Vec<FaultKind>,
    pub(crate) max_faults: usize,
    pub(crate) overlap: Overlap,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Overlap {
    Allowed,
    /// Each fault hits one instance, after the service has recovered from the previous fault.
    OneAtATime,
}

impl Limits {
    pub(crate) fn basic_kinds(&self) -> Vec<FaultKind> {
        BASIC_KINDS.into_iter().filter(|kind| !self.omitted.contains(kind)).collect()
    }
}

/// Returns the faults of one run, at least one. `profile` is from a run without faults.
pub(crate) fn draw(profile: &Profile, limits: &Limits, rng_seed: u64) -> Vec<Planned> {
    let mut draw = Draw { profile, limits, rng: ChaCha8Rng::seed_from_u64(rng_seed) };
    let mut plan = if draw.includes(FaultKind::Terminate, ROLLING_SHARE) {
        draw.rolling_restart()
    } else {
        draw.random_faults()
    };
    if draw.includes(FaultKind::NewAddress, NEW_ADDRESS_SHARE) {
        for Planned { fault, .. } in &mut plan {
            if fault.stops_process() && !draw.has_fixed_address(&fault.hosts[0]) {
                fault.address = Address::New;
            }
        }
    }
    for Planned { fault, .. } in &mut plan {
        if fault.effect == Effect::Blackhole {
            fault.length = None;
        }
    }
    if limits.overlap == Overlap::OneAtATime {
        for planned in &mut plan[1..] {
            planned.pause = Some(STABLE_SCALES * profile.time_scale);
        }
    }
    plan
}

struct Draw<'a> {
    profile: &'a Profile,
    limits: &'a Limits,
    rng: ChaCha8Rng,
}

impl<'a> Draw<'a> {
    fn includes(&mut self, kind: FaultKind, share: f64) -> bool {
        self.rng.random_bool(share) && !self.limits.omitted.contains(&kind)
    }

    fn random_faults(&mut self) -> Vec<Planned> {
        // Each run omits some kinds, so that the others pile up (Groce et al., "Swarm Testing").
        let kinds = self.some_of(self.limits.basic_kinds());
        let mut plan: Vec<Planned> = Vec::new();
        for _ in 0..self.rng.random_range(1..=self.limits.max_faults) {
            let kind = self.one_of(&kinds);
            let victim = self.one_of(&self.hosts(&[Role::Service]));
            let start = self.start(plan.last().map(|previous| &previous.fault));
            let fault = self.fault(kind, victim).at(start).lasting(self.length());
            plan.push(Planned { fault, aim: Some(self.aim(victim)), pause: None });
        }
        if self.includes(FaultKind::DuringStartup, STARTUP_SHARE) {
            self.move_into_startup(&mut plan[0]);
        } else if !self.profile.first_locked.is_empty() && self.rng.random_bool(LOCK_SHARE) {
            plan[0] = self.fault_at_first_lock(&kinds);
        }
        plan
    }

    fn fault_at_first_lock(&mut self, kinds: &[FaultKind]) -> Planned {
        let locks: Vec<_> = self.profile.first_locked.clone().into_iter().collect();
        let (lock_kind, first_locked) = self.one_of(&locks);
        // With another random seed, the lock may be taken a little earlier.
        let mut start = first_locked.saturating_sub(self.scaled(0.1));
        if self.limits.omitted.contains(&FaultKind::DuringStartup) {
            start = start.max(self.window().start);
        }
        let mut kind = self.one_of(kinds);
        if self.includes(FaultKind::PowerOff, LOCK_POWER_OFF_SHARE) {
            kind = FaultKind::PowerOff;
        }
        let victim = self.one_of(&self.hosts(&[Role::Service]));
        let fault = self.fault(kind, victim).at(start).lasting(self.length());
        let moment = Moment::Lock { kind: lock_kind, skip: self.rng.random_range(0..AIMED_SENDS) };
        let aim = Aim { victim: victim.to_owned(), subject: None, moment };
        Planned { fault, aim: Some(aim), pause: None }
    }

    /// Half of these faults are in force before any process starts, and outlast its timeouts.
    fn move_into_startup(&mut self, planned: &mut Planned) {
        if self.rng.random() {
            planned.fault.start = self.rng.random_range(Duration::ZERO..=self.window().start);
            return;
        }
        let mut fault = planned.fault.clone();
        // At this time, all faults of a process are the same late start. Prefer a split.
        if self.includes(FaultKind::Partition, STARTUP_PARTITION_SHARE) {
            let victim = self.one_of(&self.hosts(&[Role::Service]));
            fault = self.fault(FaultKind::Partition, victim);
        }
        *planned = Planned::exactly(fault.at(Duration::ZERO).lasting(self.time_in(STARTUP_LENGTH)));
    }

    /// Terminates the instances of one service in turn. Each waits until the checks pass again.
    fn rolling_restart(&mut self) -> Vec<Planned> {
        let mut instances: Vec<&HostSpec> = self.profile.hosts.iter().collect();
        instances.retain(|host| host.role == Role::Service);
        let service = &self.one_of(&instances).service;
        instances.retain(|host| host.service == *service);
        instances.shuffle(&mut self.rng);
        instances.truncate(self.limits.max_faults);

        let start = self.start(None);
        let length = self.time_in(ROLLING_STEP);
        let pause = self.time_in(ROLLING_STEP);
        let mut plan = Vec::new();
        for host in instances {
            let fault = Fault::terminate(&host.name).at(start).lasting(length);
            plan.push(Planned { fault, aim: None, pause: Some(pause) });
        }
        plan[0].pause = None;
        plan
    }

    fn fault(&mut self, kind: FaultKind, victim: &'a str) -> Fault {
        let side = self.side_of(victim);
        let peers = self.peers_of(&side);
        match kind {
            FaultKind::Partition => Fault::partition(&side, &peers),
            FaultKind::PartitionOneway if self.rng.random() => {
                Fault::partition_oneway(&side, &peers)
            }
            FaultKind::PartitionOneway => Fault::partition_oneway(&peers, &side),
            FaultKind::Delay => {
                let scales = self.one_of(&LATENCIES);
                Fault::delay(&side, &peers, self.scaled(scales))
            }
            FaultKind::Loss => Fault::loss(&side, &peers, self.one_of(&LOSSES)),
            FaultKind::Reset => Fault::reset(&side, &peers),
            FaultKind::Blackhole => Fault::blackhole(&side, &self.blackhole_peers(&side, peers)),
            FaultKind::Freeze => Fault::freeze(victim),
            FaultKind::Terminate => Fault::terminate(victim),
            FaultKind::Kill => Fault::kill(victim),
            FaultKind::PowerOff => Fault::power_off(victim),
            FaultKind::NewAddress | FaultKind::DuringStartup => unreachable!("not a basic kind"),
        }
    }

    /// Returns the victim, at times with other instances.
    fn side_of(&mut self, victim: &'a str) -> Vec<&'a str> {
        let mut side = vec![victim];
        if self.limits.overlap == Overlap::Allowed && self.rng.random_ratio(1, 4) {
            let instances = self.some_of(self.hosts(&[Role::Service]));
            side.extend(instances.into_iter().filter(|host| *host != victim));
        }
        side
    }

    fn peers_of(&mut self, side: &[&str]) -> Vec<&'a str> {
        let mut others = self.hosts(&[Role::Service, Role::Dependency, Role::Client]);
        others.retain(|host| !side.contains(host));
        let mut peers = match self.rng.random_range(0..4) {
            // A full partition.
            0 => others.clone(),
            // Clients still reach both sides.
            1 => self.hosts(&[Role::Service, Role::Dependency]),
            // Both sides also reach the database.
            2 => self.hosts(&[Role::Service]),
            // A partial partition.
            _ => self.some_of(others.clone()),
        };
        peers.retain(|host| !side.contains(host));
        if peers.is_empty() { others } else { peers }
    }

    /// Spares the clients if there is any other peer. A client that hangs on its own dead
    /// connection would accuse a correct service.
    fn blackhole_peers(&self, side: &[&str], drawn: Vec<&'a str>) -> Vec<&'a str> {
        let mut peers = self.hosts(&[Role::Service, Role::Dependency]);
        peers.retain(|host| !side.contains(host));
        if peers.is_empty() {
            return drawn;
        }
        if peers.iter().any(|host| drawn.contains(host)) {
            peers.retain(|host| drawn.contains(host));
        }
        peers
    }

    /// Returns a time in the window. Half of the faults begin with or during the previous fault, or
    /// while the service recovers from it.
    fn start(&mut self, previous: Option<&Fault>) -> Duration {
        let window = self.window();
        match (previous, self.rng.random_range(0..6)) {
            (Some(previous), 0) => previous.start,
            (Some(previous), 1 | 2) => {
                let end = previous.start + previous.length.unwrap_or_default() + self.scaled(0.5);
                self.rng.random_range(previous.start..end.min(window.end))
            }
            _ => self.rng.random_range(window),
        }
    }

    /// Returns when faults may begin: after the start-up, and for a while after the first check.
    fn window(&self) -> Range<Duration> {
        let Profile { time_scale, first_held, checks, .. } = self.profile;
        let last_election = first_held.values().max().copied();
        let works = last_election.max(checks.first_pass).unwrap_or_default();
        let end = works + WINDOW_SCALES * *time_scale;
        if self.limits.omitted.contains(&FaultKind::DuringStartup) {
            return works..end;
        }
        // A client may do other work long before its check, and that work needs faults too.
        works.min(2 * *time_scale)..end
    }

    fn length(&mut self) -> Duration {
        let chosen = LENGTHS.choose_weighted(&mut self.rng, |(_, weight)| *weight).cloned();
        let (range, _) = chosen.expect("the weights are positive");
        self.time_in(range)
    }

    fn time_in(&mut self, scales: Range<f64>) -> Duration {
        let scales = self.rng.random_range(scales);
        self.scaled(scales)
    }

    /// Aims two thirds of the faults at a leader or key owner, and two thirds at a call.
    fn aim(&mut self, victim: &str) -> Aim {
        let mut subject = None;
        if self.rng.random_ratio(2, 3) {
            subject = self.profile.first_held.keys().choose(&mut self.rng).cloned();
        }
        let to = self.profile.receivers.iter().choose(&mut self.rng).copied();
        let moment = match self.rng.random_range(0..6) {
            0 if subject.is_some() => Moment::Takeover,
            2.. if to.is_some() => Moment::Send { to, skip: self.rng.random_range(0..AIMED_SENDS) },
            _ => Moment::Now,
        };
        Aim { victim: victim.to_owned(), subject, moment }
    }

    /// Returns a multiple of the time scale, in the whole milliseconds that a report prints.
    fn scaled(&self, scales: f64) -> Duration {
        Duration::from_millis(self.profile.time_scale.mul_f64(scales).as_millis() as u64)
    }

    fn has_fixed_address(&self, name: &str) -> bool {
        self.profile.hosts.iter().any(|host| host.name == name && host.has_fixed_address)
    }

    fn hosts(&self, roles: &[Role]) -> Vec<&'a str> {
        let hosts = self.profile.hosts.iter().filter(|host| roles.contains(&host.role));
        hosts.map(|host| host.name.as_str()).collect()
    }

    fn one_of<T: Copy>(&mut self, all: &[T]) -> T {
        *all.choose(&mut self.rng).expect("the search has checked that there is a choice")
    }

    /// Returns at least one element.
    fn some_of<T>(&mut self, mut all: Vec<T>) -> Vec<T> {
        all.shuffle(&mut self.rng);
        all.truncate(self.rng.random_range(1..=all.len()));
        all
    }
}
