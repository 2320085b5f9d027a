//! Finds the members whose paths lose many more datagrams than this node's other paths.
//!
//! One answer says nothing about a rate, and the fault may be this node's own. So a *count* sends
//! equally many pings to the member and to a control group of other members, and compares the
//! answers. This module decides when to count.

mod pings; // the datagrams of one count
mod verdict; // what their answers mean

use std::collections::BTreeMap;
use std::time::Duration;

use self::pings::{Pings, ROUNDS_PER_TIMEOUT, has_controls};
pub(crate) use self::verdict::Verdict;
use self::verdict::{Answers, Prior};
use super::{spread, times};
use crate::context::{Context, Timer};
use crate::limit::{Rate, TokenBucket};
use crate::membership::Entry;
use crate::types::{Id, Index};
use crate::wire::Token;
use crate::{Detector, Instant, Usage};

/// How often this node's own probes may start a count. Two counts may start at once.
const OWN_COUNT_INTERVAL_SECS: u32 = 30;

/// How long a lossy control group is taken as the state of the network. While the loss lasts, the
/// next count renews the finding within that time.
const LOSSY_NETWORK_MEMORY: Duration = Duration::from_secs(OWN_COUNT_INTERVAL_SECS as u64 * 3 / 2);

/// How often a count with an unclear result is repeated. At 50 % loss, two of five are unclear.
const MAX_REPEATS: u8 = 6;

/// How much each up member adds to the random delay before a count that all nodes start. With this
/// value, the member gets about 1,000 pings a second, however large the cluster is.
const SPREAD_PER_MEMBER: Duration = Duration::from_millis(20);

/// The shortest wait before a lossy member is counted again, for each member that is lossy.
const RECOUNT_WAIT: Duration = Duration::from_secs(4);

/// How much each up member adds to the random part of that wait. All nodes together then count a
/// lossy member about twice a second, and the first that sees it repaired tells the others.
const RECOUNT_SPREAD_PER_MEMBER: Duration = Duration::from_secs(1);

/// By how many percentage points the estimate of a member's loss must move before users see it.
const SHOWN_LOSS_STEP: u8 = 10;

/// Running and scheduled counts, at most one per member.
#[derive(Debug)]
pub(crate) struct LossCounts {
    counts: BTreeMap<Index, Count>,
    /// Limits the counts that this node's own probes start. A token stands for a second.
    own_counts: TokenBucket,
    /// When the latest count ended, if its control group was lossy.
    lossy_controls: Option<Instant>,
}

#[derive(Clone, Copy, Debug)]
struct Count {
    member: Id,
    due: Instant,
    /// `None` until the count begins.
    pings: Option<Pings>,
    /// When unanswered copies of a probe have asked for the count, unless it has another reason.
    doubted: Option<Instant>,
    /// Whether another node has found the member lossy.
    is_hinted: bool,
    /// Whether the last hint that the member is lossy was this node's. It may then be the only node
    /// that sees the loss, and so it cannot rely on the others to notice the repair.
    is_reporter: bool,
    /// How many undecided counts have come directly before this one.
    repeats: u8,
    /// The smoothed loss in percent, if the member is lossy.
    estimate: Option<u8>,
}

/// The result of a count.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Outcome {
    pub(crate) member: Id,
    pub(crate) verdict: Verdict,
    pub(crate) was_lossy: bool,
    /// The loss to show from now on, or `None` if the member is not lossy.
    pub(crate) loss_percent: Option<u8>,
}

impl LossCounts {
    pub(crate) fn new(now: Instant) -> Self {
        let rate = Rate { per_second: 1, burst: 2 * OWN_COUNT_INTERVAL_SECS };
        Self {
            counts: BTreeMap::new(),
            own_counts: TokenBucket::new(rate, now),
            lossy_controls: None,
        }
    }

    /// The number of counts is bounded by `slots`, the size of the member table.
    pub(crate) fn usage(&self, slots: usize) -> Usage {
        Usage::new("loss_counts", self.counts.len(), slots)
    }

    /// Returns whether this node can tell a bad path from a good one. It cannot while it is late
    /// itself, or while all its paths are lossy, and its pings would then only add to the load.
    pub(crate) fn can_judge(&self, cx: &Context<'_>) -> bool {
        !is_late(cx) && self.lossy_controls.is_none_or(|at| cx.now - at > LOSSY_NETWORK_MEMORY)
    }

    /// Schedules a count for a member that is alive, although copies of a probe have had no answer.
    /// It waits a probe timeout, because their answers may only be late.
    pub(crate) fn doubt(&mut self, member: Id, cx: &mut Context<'_>) {
        let is_lossy = cx.members.get(&member).and_then(Entry::loss_percent).is_some();
        if !is_lossy && !self.has_count(&member) {
            let due = cx.now + cx.config.detector.probe_timeout;
            self.insert(Count { doubted: Some(cx.now), ..Count::new(member, due) }, cx);
        }
    }

    /// Drops a count that a doubt has started, because a further copy has been answered. The member
    /// is then distant or overloaded. Without this, 30 overloaded nodes have a third more Downs.
    pub(crate) fn copy_answered(&mut self, member: &Id) {
        if self.doubted(member).is_some() {
            self.end(member.index);
        }
    }

    /// Handles the answer to an Echo that has looked for a path or tested an address. It is a
    /// further copy only if it was sent before the doubt arose.
    pub(crate) fn echo_answered(&mut self, member: &Id, round_trip: Duration, now: Instant) {
        if self.doubted(member).is_some_and(|since| now - since <= round_trip) {
            self.end(member.index);
        }
    }

    /// Returns when a count's doubt arose, until the count's own pings show how quickly the member
    /// answers.
    fn doubted(&self, member: &Id) -> Option<Instant> {
        let count = self.counts.get(&member.index)?;
        if count.pings.is_some_and(|pings| pings.answers.of_member > 0) {
            return None;
        }
        count.doubted
    }

    pub(crate) fn has_count(&self, member: &Id) -> bool {
        self.counts.get(&member.index).is_some_and(|count| count.member == *member)
    }

    /// Starts a count after a random delay, because other nodes start one for the same reason. It
    /// replaces a running count, whose answers may be from before a repair.
    pub(crate) fn start_soon(&mut self, member: Id, cx: &mut Context<'_>) {
        let due = cx.now + spread(SPREAD_PER_MEMBER, cx);
        self.insert(Count::new(member, due), cx);
    }

    /// Makes sure that a member is counted, because another node has found it lossy.
    pub(crate) fn follow_hint(&mut self, member: Id, cx: &mut Context<'_>) {
        let known = self.counts.get(&member.index).filter(|count| count.member == member);
        let count = match known {
            Some(count) if count.pings.is_some() => *count,
            _ => Count::new(member, cx.now + spread(SPREAD_PER_MEMBER, cx)),
        };
        self.insert(Count { is_hinted: true, doubted: None, ..count }, cx);
    }

    pub(crate) fn end(&mut self, index: Index) {
        self.counts.remove(&index);
    }

    pub(crate) fn handle_echo_reply(&mut self, token: Token) {
        for count in self.counts.values_mut() {
            if let Some(pings) = &mut count.pings {
                pings.handle_echo_reply(token);
            }
        }
    }

    /// Advances the counts that are due, until one of them ends. `probe_timeout` gives a member's
    /// probe timeout, which is longer on a slow link.
    pub(crate) fn next_outcome(
        &mut self,
        probe_timeout: impl Fn(&Id) -> Duration,
        cx: &mut Context<'_>,
    ) -> Option<Outcome> {
        loop {
            let mut count = self.take_due(cx)?;
            let member = count.member;
            let Some(entry) = cx.members.get(&member) else { continue };
            if !entry.is_up() || !entry.has_services() {
                continue;
            }
            let mut pings = match count.pings {
                Some(pings) => pings,
                None if !has_controls(member, cx) => {
                    let was_lossy = entry.loss_percent().is_some();
                    let verdict = Verdict::Fine;
                    return Some(Outcome { member, verdict, was_lossy, loss_percent: None });
                }
                None if self.may_begin(count, entry, cx) => Pings::new(cx),
                None => continue,
            };
            if let Some(verdict) = pings.answers.verdict(count.prior(entry)) {
                return Some(self.conclude(count, entry, pings.answers, verdict, cx));
            }
            pings.send_round(member, cx);
            // A short `down_after` must not turn a brief pause or burst into a finding.
            let timeout = probe_timeout(&member).max(Detector::default().probe_timeout);
            count.pings = Some(pings);
            count.due = cx.now + timeout / ROUNDS_PER_TIMEOUT;
            self.insert(count, cx);
        }
    }

    /// Returns whether a count that is due sends its pings now. Reschedules it if it must wait.
    fn may_begin(&mut self, count: Count, entry: &Entry, cx: &mut Context<'_>) -> bool {
        let is_lossy = entry.loss_percent().is_some();
        // The address tests watch an unreachable member, and its return starts the next count.
        if is_lossy && entry.is_unreachable() {
            return false;
        }
        if is_late(cx) {
            if is_lossy {
                self.recount_later(count, cx);
            }
            return false;
        }
        count.doubted.is_none()
            || self.own_counts.allow_many(OWN_COUNT_INTERVAL_SECS.into(), cx.now)
    }

    /// Ends a count, and schedules the next one if the member needs it.
    fn conclude(
        &mut self,
        count: Count,
        entry: &Entry,
        answers: Answers,
        verdict: Verdict,
        cx: &mut Context<'_>,
    ) -> Outcome {
        self.lossy_controls = answers.are_controls_lossy().then_some(cx.now);
        let member = count.member;
        let mut shown = entry.loss_percent();
        match verdict {
            Verdict::Fine => shown = None,
            Verdict::Unclear if count.repeats < MAX_REPEATS => {
                let due = cx.now + spread(SPREAD_PER_MEMBER, cx);
                let repeats = count.repeats + 1;
                self.insert(Count { due, pings: None, doubted: None, repeats, ..count }, cx);
            }
            Verdict::Unclear | Verdict::Void if shown.is_some() => self.recount_later(count, cx),
            Verdict::Unclear | Verdict::Void => {}
            Verdict::Improved | Verdict::Lossy | Verdict::Silent => {
                let measured = answers.loss_percent();
                let estimate = smooth(count.estimate.or(shown).unwrap_or(measured), measured);
                self.recount_later(Count { estimate: Some(estimate), ..count }, cx);
                if shown.is_none_or(|shown| shown.abs_diff(estimate) >= SHOWN_LOSS_STEP) {
                    shown = Some(estimate);
                }
            }
        }
        Outcome { member, verdict, was_lossy: entry.loss_percent().is_some(), loss_percent: shown }
    }

    fn recount_later(&mut self, last: Count, cx: &mut Context<'_>) {
        let Count { member, estimate, is_reporter, .. } = last;
        let mut wait = self.recount_wait();
        if !is_reporter {
            wait += spread(RECOUNT_SPREAD_PER_MEMBER, cx);
        }
        let due = cx.now + wait;
        self.insert(Count { estimate, is_reporter, ..Count::new(member, due) }, cx);
    }

    /// Records that this node has broadcast the result of the count that has just ended.
    pub(crate) fn become_reporter(&mut self, member: &Id, cx: &mut Context<'_>) {
        if let Some(count) = self.counts.remove(&member.index) {
            self.recount_later(Count { is_reporter: true, ..count }, cx);
        }
    }

    pub(crate) fn stop_being_reporter(&mut self, member: &Id) {
        if let Some(count) = self.counts.get_mut(&member.index) {
            count.is_reporter = false;
        }
    }

    fn recount_wait(&self) -> Duration {
        let others = self.counts.values().filter(|count| count.estimate.is_some()).count();
        times(RECOUNT_WAIT, others + 1)
    }

    fn take_due(&mut self, cx: &mut Context<'_>) -> Option<Count> {
        let first = *self.counts.values().min_by_key(|count| count.due)?;
        if first.due > cx.now {
            cx.timers.set(Timer::LossCounts, first.due);
            return None;
        }
        self.counts.remove(&first.member.index)
    }

    fn insert(&mut self, count: Count, cx: &mut Context<'_>) {
        self.counts.insert(count.member.index, count);
        cx.timers.set_earlier(Timer::LossCounts, count.due);
    }
}

impl Count {
    const fn new(member: Id, due: Instant) -> Self {
        Self {
            member,
            due,
            pings: None,
            doubted: None,
            is_hinted: false,
            is_reporter: false,
            repeats: 0,
            estimate: None,
        }
    }

    fn prior(&self, entry: &Entry) -> Prior {
        Prior {
            is_lossy: entry.loss_percent().is_some(),
            may_have_failed: !entry.is_alive() && !self.is_hinted,
            is_repeat: self.repeats > 0,
        }
    }
}

/// Returns whether this node reads its datagrams late. The shortest delay tells that best, because
/// a lossy member's answers take long too.
fn is_late(cx: &Context<'_>) -> bool {
    cx.local.health.shortest_delay() >= cx.config.detector.probe_timeout
}

/// Moves an estimate a quarter of the way towards a measurement. One count alone is often wrong by
/// ten percentage points.
const fn smooth(estimate: u8, measured: u8) -> u8 {
    estimate.midpoint(estimate.midpoint(measured))
}
