//! Draws the random faults of one run. All times are multiples of the service's time scale.

use std::ops::Range;
use std::time::Duration;

use rand::rngs::ChaCha8Rng;
use rand::seq::{IndexedRandom, IteratorRandom, SliceRandom};
use rand::{RngExt, SeedableRng};

use crate::fault::{Fault, FaultKind};
use crate::run::Profile;
use crate::run::schedule::{Aim, Moment, Planned};
use crate::world::Role;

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

/// Returns between one and `max_faults` faults of the given kinds. `profile` is from a run without
/// faults.
pub(crate) fn draw(
    profile: &Profile,
    kinds: &[FaultKind],
    max_faults: usize,
    rng_seed: u64,
) -> Vec<Planned> {
    let mut draw = Draw { profile, rng: ChaCha8Rng::seed_from_u64(rng_seed) };
    // Each run omits some kinds, so that the others pile up (Groce et al., "Swarm Testing", 2012).
    let kinds = draw.some_of(kinds.to_vec());
    let mut plan: Vec<Planned> = Vec::new();
    for _ in 0..draw.rng.random_range(1..=max_faults) {
        let kind = draw.one_of(&kinds);
        let victim = draw.one_of(&draw.hosts(&[Role::Service]));
        let start = draw.start(plan.last().map(|previous| &previous.fault));
        let fault = draw.fault(kind, victim).at(start).lasting(draw.length());
        plan.push(Planned { fault, aim: Some(draw.aim(victim)) });
    }
    plan
}

struct Draw<'a> {
    profile: &'a Profile,
    rng: ChaCha8Rng,
}

impl<'a> Draw<'a> {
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
            FaultKind::Freeze => Fault::freeze(victim),
            FaultKind::Terminate => Fault::terminate(victim),
            FaultKind::Kill => Fault::kill(victim),
            FaultKind::PowerOff => Fault::power_off(victim),
        }
    }

    /// Returns the victim, at times with other instances.
    fn side_of(&mut self, victim: &'a str) -> Vec<&'a str> {
        let mut side = vec![victim];
        if self.rng.random_ratio(1, 4) {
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
        // A client may do other work long before its check, and that work needs faults too.
        works.min(2 * *time_scale)..works + WINDOW_SCALES * *time_scale
    }

    fn length(&mut self) -> Duration {
        let chosen = LENGTHS.choose_weighted(&mut self.rng, |(_, weight)| *weight).cloned();
        let (range, _) = chosen.expect("the weights are positive");
        let scales = self.rng.random_range(range);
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
