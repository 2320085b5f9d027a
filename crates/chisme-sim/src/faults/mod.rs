//! Faults that scenarios and tests inject into a world.
//!
//! This module schedules when each fault begins, continues and ends. `ongoing` contains its effects, `ongoing::subnets` those
//! on subnets, and `attack` generates the datagrams of attackers.

mod attack;
mod ongoing;

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use chisme_proto::Instant;
use rand::SeedableRng;
use rand::rngs::ChaCha8Rng;
use rand::seq::SliceRandom;

use crate::scenario::{Fault, LEAVE_TIME, Link, TimedFault, other_tags};
use crate::secs;
use crate::world::{NodeSet, Scope, World};
use attack::Attacker;
pub(crate) use attack::needs_recordings;
use ongoing::Ongoing;

/// How often per second an attacker sends.
const VOLLEYS_PER_SECOND: u32 = 10;

/// Random streams that no machine uses, so that groups do not depend on other random numbers.
const GROUPS: u64 = u64::MAX;
const ATTACKS: u64 = u64::MAX - 1;
const ORDERS: u64 = u64::MAX - 2;

/// Counts clusters with faults, to detect a [`FaultId`] of another cluster. Does not affect the
/// simulation.
static CLUSTERS: AtomicU64 = AtomicU64::new(0);

/// Identifies a fault of a cluster. Returned by [`Simulation::begin_fault`](crate::Simulation::begin_fault).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FaultId {
    cluster: u64,
    number: usize,
}

/// When a fault was active, and where. Its times count from the moment at which the faults begin.
#[derive(Clone, Copy, Debug)]
pub struct FaultSpan<'a> {
    /// The fault.
    pub fault: &'a Fault,
    /// The numbers of the affected nodes.
    pub nodes: &'a [usize],
    /// The numbers of the nodes in each group of the fault, in the order of the file.
    pub groups: &'a [Vec<usize>],
    /// The start time.
    pub from: Duration,
    /// The end time. None if the fault has no end, or none that is known yet.
    pub to: Option<Duration>,
}

/// All faults of a world.
pub(crate) struct Faults {
    /// Distinguishes this cluster from others.
    cluster: u64,
    /// Node `i` is in zone `zones[i % zones.len()]`.
    pub(crate) zones: Vec<String>,
    /// Draws the members of random groups.
    groups: ChaCha8Rng,
    /// Draws the order in which a swizzle affects its nodes.
    orders: ChaCha8Rng,
    /// By time, then in the order in which the actions were added.
    agenda: BTreeMap<(Instant, u64), Act>,
    serial: u64,
    all: Vec<Ongoing>,
    attacker: Attacker,
}

/// A scheduled action of a fault. The first number is that of the fault, the second that of a
/// machine.
#[derive(Clone, Copy, Debug)]
enum Act {
    Begin(usize),
    End(usize),
    /// A fault that affects one machine after another affects this one now.
    Turn(usize, usize),
    /// It undoes that.
    Back(usize, usize),
    /// An attacker sends.
    Volley(usize),
}

/// Returns a generator with its own stream of random numbers.
fn random_stream(seed: u64, stream: u64) -> ChaCha8Rng {
    let mut rng = ChaCha8Rng::seed_from_u64(seed);
    rng.set_stream(stream);
    rng
}

impl Faults {
    pub(crate) fn new(seed: u64) -> Self {
        Self {
            cluster: CLUSTERS.fetch_add(1, Ordering::Relaxed),
            zones: Vec::new(),
            groups: random_stream(seed, GROUPS),
            orders: random_stream(seed, ORDERS),
            agenda: BTreeMap::new(),
            serial: 0,
            all: Vec::new(),
            attacker: Attacker { rng: random_stream(seed, ATTACKS) },
        }
    }

    /// Adds a fault. It has no effect before [`act_until`](Self::act_until).
    pub(crate) fn plan(&mut self, timed: TimedFault, world: &mut World) -> FaultId {
        if needs_recordings(&timed.fault) {
            world.datagram_log.recording = true;
        }
        let number = self.all.len();
        let begin = world.now + timed.at;
        self.add(begin, Act::Begin(number));
        if let Some(lasts) = timed.lasts {
            self.add(begin + lasts, Act::End(number));
        }
        let count = world.hosts.len();
        self.all.push(Ongoing::resolve(timed, count, &self.zones, &mut self.groups));
        FaultId { cluster: self.cluster, number }
    }

    /// Ends a fault. Returns how often it had an effect.
    pub(crate) fn stop(&mut self, id: FaultId, world: &mut World) -> u64 {
        if self.cluster != id.cluster {
            panic!("the fault belongs to another cluster");
        }
        self.end(id.number, world);
        self.all[id.number].effects
    }

    /// Returns the links that the fault with this number cuts. There are none unless it is a `cut`.
    pub(crate) fn cut_links(&self, number: usize) -> Vec<Scope> {
        self.all[number].cut_links()
    }

    /// Ends the faults that have begun and block links.
    pub(crate) fn end_cuts(&mut self, world: &mut World) {
        for number in 0..self.all.len() {
            let one = &self.all[number];
            if one.began.is_some() && one.ended.is_none() && one.timed.fault.blocks_links() {
                self.end(number, world);
            }
        }
    }

    /// Returns when each fault was active, if all of them were planned at `start`.
    pub(crate) fn spans(&self, start: Instant) -> Vec<FaultSpan<'_>> {
        let mut spans = Vec::new();
        for one in &self.all {
            let from = one.timed.at;
            let to = match one.ended {
                Some(at) => Some(at - start),
                None => one.timed.lasts.map(|lasts| from + lasts),
            };
            spans.push(FaultSpan {
                fault: &one.timed.fault,
                nodes: &one.nodes,
                groups: &one.groups,
                from,
                to,
            });
        }
        spans
    }

    /// Returns the time of the next scheduled action of a fault.
    pub(crate) fn next_act(&self) -> Option<Instant> {
        self.agenda.first_key_value().map(|(&(at, _), _)| at)
    }

    /// Executes all actions due until `end`, without advancing the time.
    pub(crate) fn act_until(&mut self, end: Instant, world: &mut World) {
        while let Some(entry) = self.agenda.first_entry()
            && entry.key().0 <= end
        {
            match entry.remove() {
                Act::Begin(number) => self.begin(number, world),
                Act::End(number) => self.end(number, world),
                Act::Turn(number, node) => self.turn(number, node, world),
                Act::Back(number, node) => self.back(number, node, world),
                Act::Volley(number) => self.volley(number, world),
            }
        }
    }

    fn add(&mut self, at: Instant, act: Act) {
        self.serial += 1;
        self.agenda.insert((at, self.serial), act);
    }

    fn begin(&mut self, number: usize, world: &mut World) {
        let now = world.now;
        let one = &mut self.all[number];
        if one.ended.is_some() {
            return;
        }
        one.began = Some(now);
        match one.timed.fault {
            Fault::Swizzle { step, .. } => self.swizzle(number, step, now),
            Fault::Leave { every, .. }
            | Fault::RollingRestart { every, .. }
            | Fault::Record { every, .. }
            | Fault::Message { every, .. } => {
                let mut at = now;
                for node in one.nodes.clone() {
                    self.add(at, Act::Turn(number, node));
                    at = at + every;
                }
            }
            Fault::Attack(_) => self.add(now, Act::Volley(number)),
            _ => one.begin(world),
        }
    }

    fn end(&mut self, number: usize, world: &mut World) {
        self.all[number].end(world);
        let ended = &self.all[number].timed.fault;
        for other in &self.all {
            other.reapply_setting(ended, world);
        }
    }

    /// Clogs the links of one machine after another, then releases them in another order.
    fn swizzle(&mut self, number: usize, step: Duration, now: Instant) {
        let mut order = self.all[number].nodes.clone();
        let mut at = now;
        order.shuffle(&mut self.orders);
        for &node in &order {
            self.add(at, Act::Turn(number, node));
            at = at + step;
        }
        order.shuffle(&mut self.orders);
        for &node in &order {
            self.add(at, Act::Back(number, node));
            at = at + step;
        }
    }

    fn turn(&mut self, number: usize, node: usize, world: &mut World) {
        let one = &mut self.all[number];
        if one.ended.is_some() {
            return;
        }
        match one.timed.fault {
            Fault::Leave { .. } => {
                one.effects += u64::from(world.leave(node));
                if one.is_last(node) {
                    one.end(world);
                }
            }
            Fault::RollingRestart { .. } => {
                one.effects += u64::from(world.leave(node));
                let at = world.now + LEAVE_TIME;
                self.add(at, Act::Back(number, node));
            }
            Fault::Record { bytes, .. } => {
                let tags = other_tags(&world.hosts[node].setup.config.record.tags, bytes);
                one.effects += u64::from(world.publish(node, tags));
                if one.is_last(node) {
                    one.end(world);
                }
            }
            Fault::Message { .. } => {
                one.effects += u64::from(world.send_message(node));
                if one.is_last(node) {
                    one.end(world);
                }
            }
            Fault::Swizzle { .. } => {
                let links = Scope::Across(NodeSet::of(&[node]));
                one.turns.insert(node, world.rule(links, Link::clogged(), None));
                let others: Vec<usize> = (0..one.count).filter(|&other| other != node).collect();
                one.separate(&[node], &others, world);
                one.separate(&others, &[node], world);
            }
            _ => {}
        }
    }

    fn back(&mut self, number: usize, node: usize, world: &mut World) {
        let one = &mut self.all[number];
        match one.timed.fault {
            Fault::RollingRestart { .. } => {
                world.crash(node);
                world.start_if_gone(node);
                if one.is_last(node) {
                    one.end(world);
                }
            }
            Fault::Swizzle { .. } => {
                if let Some(id) = one.turns.remove(&node) {
                    one.end_rule(id, world);
                }
                if one.turns.is_empty() {
                    self.end(number, world);
                }
            }
            _ => {}
        }
    }

    /// Sends the datagrams of an attack that are due now, and schedules the next volley.
    fn volley(&mut self, number: usize, world: &mut World) {
        let one = &mut self.all[number];
        let Fault::Attack(attack) = &one.timed.fault else { return };
        if one.ended.is_some() {
            return;
        }
        // The rate may not be a multiple of the volleys: each sends what is due by its end and not
        // yet sent.
        let due_before = due_after(one.volleys, attack.rate);
        one.volleys += 1;
        let due_now = due_after(one.volleys, attack.rate);
        for &node in &one.nodes {
            for _ in due_before..due_now {
                one.effects += u64::from(self.attacker.shoot(attack.kind, node, world));
            }
        }
        let at = world.now + secs(1) / VOLLEYS_PER_SECOND;
        self.add(at, Act::Volley(number));
    }

    /// Ends all rules of faults. Returns how often each fault had each effect.
    pub(crate) fn effect_counts(&mut self, world: &mut World) -> BTreeMap<String, u64> {
        let mut counts = BTreeMap::new();
        for (number, one) in self.all.iter_mut().enumerate() {
            if one.began.is_none() {
                continue;
            }
            one.count_effects(world);
            for (effect, count) in one.effect_counts() {
                counts.insert(format!("fault {number}: {effect}"), count);
            }
        }
        counts
    }
}

/// Returns how many datagrams an attacker has sent to each node after this many volleys, at a rate per second.
fn due_after(volleys: u32, rate: u32) -> u64 {
    u64::from(rate) * u64::from(volleys) / u64::from(VOLLEYS_PER_SECOND)
}
