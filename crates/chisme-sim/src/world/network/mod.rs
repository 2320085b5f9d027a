//! The simulated network: decides whether and when a datagram arrives.
//!
//! Machines are identified by number, and only the length of a datagram matters. Rules are applied
//! in order of creation. Each one acts on the datagrams that earlier rules let through; for
//! latencies the newest rule wins.

mod draw;
mod rule;

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use chisme_proto::{Instant, SwimMessage};

use crate::conditions::{Burst, Latency, Link, QUEUE_BYTES, Setting, Tcp};
use crate::{micros, millis};

use super::FastMap;
use draw::{Draw, Stream};
pub(crate) use rule::{EffectCounts, NodeSet, Pulse, Rule, RuleId, Scope};

/// A sentinel machine index that stands for an attacker or for an address that belongs to no
/// machine.
pub(crate) const NOBODY: usize = u32::MAX as usize;

/// The size of an empty TCP segment, including headers.
const EMPTY_SEGMENT: usize = 52;

/// The number of random streams reserved for each rule, starting at `id * PER_RULE`. Each setting
/// has its own stream, so that settings are independent of each other.
const PER_RULE: u64 = 16;

/// The offset to a setting's second random stream. The first stream decides whether the setting
/// applies, and the second picks details such as which bit to flip.
const DETAIL: u64 = 8;

/// A UDP datagram in transit.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Datagram {
    /// The source address.
    pub from: SocketAddr,
    /// The destination address.
    pub to: SocketAddr,
    /// The payload.
    pub bytes: Vec<u8>,
    /// The SWIM message in the encrypted payload, if the sender has named one.
    pub swim: Option<SwimMessage>,
}

impl Datagram {
    /// Returns the name of the SWIM message inside, or else that of the datagram's kind.
    pub fn kind(&self) -> &'static str {
        match self.swim {
            Some(message) => message.as_str(),
            None => super::dissect::kind(&self.bytes),
        }
    }
}

/// The settings of the simulated network. The latency of each datagram is random, so datagrams can
/// be reordered.
///
/// The simulation panics if it is advanced while a setting is out of range.
#[derive(Clone, Debug)]
pub struct SimNetwork {
    /// The lowest latency. Must not exceed `latency_max`. Default 0.2 ms.
    pub latency_min: Duration,
    /// The highest latency. Default 2 ms.
    pub latency_max: Duration,
    /// The fraction of datagrams that is lost, 0.0 to 1.0. Default 0.
    pub loss: f64,
    /// The fraction of datagrams that arrives twice, 0.0 to 1.0. Default 0.
    pub duplicate: f64,
    seed: u64,
    /// The number of TCP segments sent so far.
    segments: u32,
    rules: Vec<Rule>,
    last_rule: u32,
    /// The number of datagrams sent on each link, as `sent[sender + 1][receiver]`. Row 0 is for the
    /// sender [`NOBODY`].
    sent: Vec<FastMap<u32, u32>>,
    /// The loss burst state, keyed by rule, sender and receiver.
    bursts: BTreeMap<(RuleId, usize, usize), BurstState>,
    /// The time at which each bandwidth-limited link finishes sending its queued datagrams.
    busy_until: BTreeMap<(RuleId, usize, usize), Instant>,
}

/// Whether a link is in a loss burst, and when that next changes.
#[derive(Clone, Copy, Debug)]
struct BurstState {
    is_bad: bool,
    until: Instant,
    stream: Stream,
}

/// What the network does with a datagram.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Fate {
    Lost,
    /// The datagram is held back while the link is clogged. Its latency applies once it is
    /// released.
    Held(Delivery),
    /// The receiver's firewall rejects the datagram after the given latency.
    Rejected(Duration),
    Arrives(Delivery),
}

/// When and how a datagram arrives.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Delivery {
    /// The time that the datagram spends in transit.
    pub(crate) after: Duration,
    /// The latency of the second copy, if the datagram is duplicated.
    pub(crate) again: Option<Duration>,
    /// The latency of the replayed copy, if the datagram is replayed later.
    pub(crate) replayed: Option<Duration>,
    pub(crate) damage: Damage,
}

/// Describes how a payload is corrupted. `flip` selects a bit to invert and `cut` selects a
/// truncation point. Both are random numbers that are reduced modulo the payload size.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Damage {
    flip: Option<u64>,
    cut: Option<u64>,
}

impl Damage {
    pub(crate) fn inflict(self, bytes: &mut Vec<u8>) {
        if bytes.is_empty() {
            return;
        }
        if let Some(flip) = self.flip {
            let bit = (flip % (bytes.len() as u64 * 8)) as usize;
            bytes[bit / 8] ^= 1 << (bit % 8);
        }
        if let Some(cut) = self.cut {
            bytes.truncate((cut % bytes.len() as u64) as usize);
        }
    }
}

/// The combined effects of the rules applied so far to one datagram.
#[derive(Default)]
struct PendingDelivery {
    latency: Option<Latency>,
    /// The queueing delay on bandwidth-limited links.
    queued: Duration,
    /// The number of extra random latencies to add, so that later datagrams can overtake this one.
    reordered: u32,
    is_duplicated: bool,
    replayed_after: Option<Duration>,
    damage: Damage,
    is_held: bool,
    is_rejected: bool,
}

impl SimNetwork {
    pub(crate) fn new(seed: u64) -> Self {
        Self {
            latency_min: micros(200),
            latency_max: millis(2),
            loss: 0.0,
            duplicate: 0.0,
            seed,
            segments: 0,
            rules: Vec::new(),
            last_rule: 0,
            sent: Vec::new(),
            bursts: BTreeMap::new(),
            busy_until: BTreeMap::new(),
        }
    }

    /// Returns a copy of the network with a different RNG seed.
    pub(crate) fn with_seed(&self, seed: u64) -> Self {
        Self { seed, ..self.clone() }
    }

    /// Adds a rule that takes effect at `since`.
    pub(crate) fn push(
        &mut self,
        scope: Scope,
        link: Link,
        pulse: Option<Pulse>,
        since: Instant,
    ) -> RuleId {
        self.last_rule += 1;
        let id = RuleId(self.last_rule);
        let effects = EffectCounts::default();
        self.rules.push(Rule { id, scope, link, pulse, since, effects });
        id
    }

    /// Removes a rule and returns how often each of its settings took effect. Returns `None` if the
    /// rule was already removed.
    pub(crate) fn remove(&mut self, id: RuleId) -> Option<EffectCounts> {
        let index = self.rules.iter().position(|rule| rule.id == id)?;
        self.bursts.retain(|key, _| key.0 != id);
        self.busy_until.retain(|key, _| key.0 != id);
        Some(self.rules.remove(index).effects)
    }

    /// Puts the newest machine into the zone of `other`.
    pub(super) fn place_like(&mut self, newest: usize, other: usize) {
        for rule in &mut self.rules {
            rule.scope.place_like(newest, other);
        }
    }

    /// Returns the active rules, oldest first.
    pub(super) fn rules(&self) -> &[Rule] {
        &self.rules
    }

    /// Returns a rule's effect counts so far, or `None` if it was removed.
    #[cfg(test)]
    fn effects(&self, id: RuleId) -> Option<EffectCounts> {
        self.rules.iter().find(|rule| rule.id == id).map(|rule| rule.effects)
    }

    /// Returns whether a rule is currently holding back datagrams on the link. Rules that drop
    /// datagrams are not considered.
    pub(crate) fn is_clogged(&self, from: usize, to: usize, now: Instant) -> bool {
        self.rules.iter().any(|rule| rule.link.clog && rule.is_about(from, to, now))
    }

    /// Returns whether `rule` has the link in a loss burst at time `at`, which must not precede the
    /// link's latest datagram.
    pub(super) fn is_in_burst(&self, rule: &Rule, from: usize, to: usize, at: Instant) -> bool {
        let Some(burst) = &rule.link.burst else { return false };
        let mut state = match self.bursts.get(&(rule.id, from, to)) {
            Some(state) => *state,
            None => {
                BurstState::first(burst, burst_stream(self.seed, rule.id, from, to), rule.since)
            }
        };
        state.is_bad(burst, at)
    }

    /// Panics if a setting is out of range.
    pub(crate) fn check(&self) {
        checked_fraction("loss", self.loss);
        checked_fraction("duplicate", self.duplicate);
        assert_latency_range(self.latency_min, self.latency_max);
    }

    /// Decides what happens to the next datagram from one machine to another. `from` and `to` are
    /// machine numbers or [`NOBODY`].
    pub(crate) fn fate(&mut self, from: usize, to: usize, len: usize, now: Instant) -> Fate {
        let draw = self.next_draw(from, to);
        self.fate_of(draw, (from, to), len, now)
    }

    /// Like `fate`, but for a TCP segment. Uses separate random numbers so that TCP traffic does
    /// not affect the random decisions made for datagrams.
    pub(crate) fn fate_of_segment(&mut self, from: usize, to: usize, now: Instant) -> Fate {
        self.segments = self.segments.wrapping_add(1);
        let draw = Draw::of(!self.seed, from as u32, to as u32, self.segments);
        self.fate_of(draw, (from, to), EMPTY_SEGMENT, now)
    }

    /// Returns the TCP fault on a link, if any, and counts it as an effect of the matching rule.
    pub(crate) fn tcp(&mut self, from: usize, to: usize, now: Instant) -> Option<Tcp> {
        for rule in self.rules.iter_mut().rev() {
            // TCP needs both directions, so a reject rule in either direction resets the
            // connection.
            if rule.link.reject && (rule.is_about(from, to, now) || rule.is_about(to, from, now)) {
                rule.effects.add(Setting::Reject, true);
                return Some(Tcp::Reset);
            }
            if let Some(tcp) = rule.link.tcp
                && rule.is_about(from, to, now)
            {
                rule.effects.add(Setting::Tcp, true);
                return Some(tcp);
            }
        }
        None
    }

    /// Returns whether a link drops ICMP errors, and counts that as an effect of the matching rule.
    pub(crate) fn drops_icmp(&mut self, from: usize, to: usize, now: Instant) -> bool {
        for rule in &mut self.rules {
            if rule.link.drop_icmp && rule.is_about(from, to, now) {
                rule.effects.add(Setting::DropIcmp, true);
                return true;
            }
        }
        false
    }

    fn fate_of(
        &mut self,
        draw: Draw,
        (from, to): (usize, usize),
        len: usize,
        now: Instant,
    ) -> Fate {
        if draw.stream(Setting::Loss as u64).chance(self.loss) {
            return Fate::Lost;
        }
        let is_duplicated = draw.stream(Setting::Duplicate as u64).chance(self.duplicate);
        let mut pending = PendingDelivery { is_duplicated, ..PendingDelivery::default() };
        for index in 0..self.rules.len() {
            if self.rules[index].is_about(from, to, now)
                && !self.apply(index, (from, to), draw, &mut pending, len, now)
            {
                return Fate::Lost;
            }
        }
        let delivery = self.delivery(&pending, draw);
        if pending.is_rejected {
            return Fate::Rejected(delivery.after);
        }
        if pending.is_held { Fate::Held(delivery) } else { Fate::Arrives(delivery) }
    }

    /// Applies all effects of one rule to a datagram. Returns `false` if the datagram is lost.
    fn apply(
        &mut self,
        index: usize,
        (from, to): (usize, usize),
        draw: Draw,
        pending: &mut PendingDelivery,
        len: usize,
        now: Instant,
    ) -> bool {
        let Rule { id, link, since, effects, .. } = &mut self.rules[index];
        let id = *id;
        let mut dice = RuleDice { draw, rule: id, effects };
        // Evaluate every cause of loss without short-circuiting, so that each is counted
        // independently.
        let is_too_long = link.mtu.is_some_and(|mtu| len > mtu);
        dice.effects.add(Setting::Mtu, is_too_long);
        let is_lost = dice.hit(Setting::Loss, link.loss);
        let mut is_lost_in_burst = false;
        if let Some(burst) = link.burst {
            let state = self.bursts.entry((id, from, to)).or_insert_with(|| {
                BurstState::first(&burst, burst_stream(self.seed, id, from, to), *since)
            });
            if state.is_bad(&burst, now) {
                is_lost_in_burst = dice.hit(Setting::Burst, Some(burst.loss));
            }
        }
        if is_too_long || is_lost || is_lost_in_burst {
            return false;
        }
        if let Some(bandwidth) = link.bandwidth {
            let free = self.busy_until.entry((id, from, to)).or_insert(now);
            let backlog = free.saturating_since(now).as_nanos() * u128::from(bandwidth);
            dice.effects.add(Setting::Bandwidth, backlog > 0);
            if backlog > 0 && backlog + len as u128 * 1_000_000_000 > QUEUE_BYTES * 1_000_000_000 {
                return false;
            }
            let sample_latency = len as u128 * 1_000_000_000 / u128::from(bandwidth);
            *free = (*free).max(now) + Duration::from_nanos(sample_latency as u64);
            pending.queued += free.saturating_since(now);
        }
        pending.latency = link.latency.or(pending.latency);
        dice.effects.add(Setting::Latency, link.latency.is_some());
        pending.is_duplicated |= dice.hit(Setting::Duplicate, link.duplicate);
        if dice.hit(Setting::Reorder, link.reorder) {
            pending.reordered += 1 + dice.detail(Setting::Reorder).below(3) as u32;
        }
        if dice.hit(Setting::Corrupt, link.corrupt) {
            pending.damage.flip = Some(dice.detail(Setting::Corrupt).next());
        }
        if dice.hit(Setting::Truncate, link.truncate) {
            pending.damage.cut = Some(dice.detail(Setting::Truncate).next());
        }
        if let Some(replay) = link.late_replay
            && dice.hit(Setting::LateReplay, Some(replay.part))
        {
            pending.replayed_after = Some(replay.after);
        }
        dice.effects.add(Setting::Clog, link.clog);
        pending.is_held |= link.clog;
        dice.effects.add(Setting::Reject, link.reject);
        pending.is_rejected |= link.reject;
        true
    }

    fn delivery(&self, pending: &PendingDelivery, draw: Draw) -> Delivery {
        let mut stream = draw.stream(Setting::Latency as u64);
        let latencies =
            (0..=pending.reordered).map(|_| self.sample_latency(pending.latency, &mut stream));
        let after = pending.queued + latencies.sum::<Duration>();
        let again = pending.is_duplicated.then(|| {
            let mut stream = draw.stream(Setting::Latency as u64 + DETAIL);
            pending.queued + self.sample_latency(pending.latency, &mut stream)
        });
        let replayed = pending.replayed_after.map(|late| after + late);
        Delivery { after, again, replayed, damage: pending.damage }
    }

    /// Draws the latency for a datagram that originates outside the simulated machines.
    pub(crate) fn latency(&mut self, to: usize) -> Duration {
        let mut stream = self.next_draw(NOBODY, to).stream(Setting::Latency as u64);
        self.sample_latency(None, &mut stream)
    }

    fn sample_latency(&self, latency: Option<Latency>, stream: &mut Stream) -> Duration {
        match latency {
            None => stream.between(self.latency_min, self.latency_max),
            Some(Latency::Constant(time)) => time,
            Some(Latency::Uniform { min, max }) => stream.between(min, max),
            Some(Latency::Exponential { least, mean }) => least + stream.exponential(mean),
            Some(Latency::Bimodal { usual, rare, percent }) => {
                if stream.below(100) < u64::from(percent) { rare } else { usual }
            }
        }
    }

    fn next_draw(&mut self, from: usize, to: usize) -> Draw {
        let from = u32::try_from(from).expect("machines are numbered from zero");
        let to = u32::try_from(to).expect("machines are numbered from zero");
        // `NOBODY` is `u32::MAX`, so it wraps around to row 0.
        let row = from.wrapping_add(1) as usize;
        self.sent.resize_with(self.sent.len().max(row + 1), FastMap::default);
        let count = self.sent[row].entry(to).or_default();
        *count = count.wrapping_add(1);
        Draw::of(self.seed, from, to, *count)
    }
}

/// Returns the ID of the random stream for one setting of a rule.
fn number_of(rule: RuleId, setting: Setting) -> u64 {
    u64::from(rule.0) * PER_RULE + setting as u64
}

/// Returns the random numbers that time a rule's loss bursts on one link.
fn burst_stream(seed: u64, rule: RuleId, from: usize, to: usize) -> Stream {
    Draw::of(seed, from as u32, to as u32, 0).stream(number_of(rule, Setting::Burst))
}

/// Randomly decides which of a rule's settings affect a datagram, and counts the hits.
struct RuleDice<'a> {
    draw: Draw,
    rule: RuleId,
    effects: &'a mut EffectCounts,
}

impl RuleDice<'_> {
    /// Returns `true` with probability `part`, in which case the effect count of `setting` is
    /// incremented.
    fn hit(&mut self, setting: Setting, part: Option<f64>) -> bool {
        let mut stream = self.draw.stream(number_of(self.rule, setting));
        let is_affected = stream.chance(part.unwrap_or(0.0));
        self.effects.add(setting, is_affected);
        is_affected
    }

    /// Returns the random stream for an effect's details, such as which bit to flip.
    fn detail(&self, setting: Setting) -> Stream {
        self.draw.stream(number_of(self.rule, setting) + DETAIL)
    }
}

/// Returns `part` unchanged, panicking if it is outside `0.0..=1.0`.
pub(crate) fn checked_fraction(what: &str, part: f64) -> f64 {
    let range = 0.0..=1.0;
    assert!(range.contains(&part), "{what} is {part}; expected a fraction from 0.0 to 1.0");
    part
}

/// Panics if `least` is greater than `most`.
pub(crate) fn assert_latency_range(least: Duration, most: Duration) {
    assert!(least <= most, "the minimum latency {least:?} exceeds the maximum latency {most:?}");
}

impl BurstState {
    /// Returns a link's state when its rule takes effect, drawn from the steady-state distribution.
    /// The result does not depend on when the link is first used.
    fn first(burst: &Burst, mut stream: Stream, since: Instant) -> Self {
        let share = stream.between(Duration::ZERO, burst.good + burst.bad);
        Self { is_bad: share < burst.bad, until: since, stream }.settled(burst)
    }

    fn settled(mut self, burst: &Burst) -> Self {
        let mean = if self.is_bad { burst.bad } else { burst.good };
        self.until = self.until + self.stream.exponential(mean).max(micros(1));
        self
    }

    fn is_bad(&mut self, burst: &Burst, now: Instant) -> bool {
        while self.until <= now {
            self.is_bad = !self.is_bad;
            *self = self.settled(burst);
        }
        self.is_bad
    }
}

#[cfg(test)]
mod tests;
