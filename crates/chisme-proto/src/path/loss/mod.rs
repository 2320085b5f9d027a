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
use self::verdict::Answers;
pub(crate) use self::verdict::Verdict;
use super::{spread, times};
use crate::context::{Context, Timer};
use crate::limit::{Rate, TokenBucket};
use crate::membership::Entry;
use crate::types::{Id, Index};
use crate::wire::Token;
use crate::{Detector, Instant, Usage};

/// How many copies of a probe must stay unanswered to start a count. With one, a network that loses
/// 1 % of its datagrams would be counted all the time.
const UNANSWERED_COPIES: u32 = 2;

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
/// lossy member at most twice a second, and the first that sees it repaired tells the others.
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
    stage: Stage,
    /// Whether another node has found the member lossy.
    is_hinted: bool,
    /// How many undecided counts have come directly before this one.
    repeats: u8,
    /// The smoothed loss in percent, if the member is lossy.
    estimate: Option<u8>,
}

#[derive(Clone, Copy, Debug)]
enum Stage {
    /// Copies of a probe are unanswered. Their answers may only be late, as a distant member's are.
    Doubted {
        unanswered: u32,
    },
    Scheduled,
    Running(Pings),
}

/// The result of a count.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Outcome {
    pub(crate) member: Id,
    pub(crate) verdict: Verdict,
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

    /// Handles a direct answer to a probe, of which `unanswered` earlier copies have had none.
    pub(crate) fn probe_answered(&mut self, member: Id, unanswered: u32, cx: &mut Context<'_>) {
        if unanswered >= UNANSWERED_COPIES && !self.has_count(&member) {
            let due = cx.now + cx.config.detector.probe_timeout;
            self.insert(
                Count { stage: Stage::Doubted { unanswered }, ..Count::new(member, due) },
                cx,
            );
        }
    }

    /// Handles a direct answer to a further copy of a probe.
    pub(crate) fn copy_answered(&mut self, member: &Id) {
        if let Some(count) = self.counts.get_mut(&member.index)
            && let Stage::Doubted { unanswered } = &mut count.stage
        {
            *unanswered = unanswered.saturating_sub(1);
        }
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
            Some(count) if matches!(count.stage, Stage::Running(_)) => *count,
            _ => Count::new(member, cx.now + spread(SPREAD_PER_MEMBER, cx)),
        };
        self.insert(Count { is_hinted: true, repeats: 0, ..count }, cx);
    }

    pub(crate) fn end(&mut self, index: Index) {
        self.counts.remove(&index);
    }

    pub(crate) fn handle_echo_reply(&mut self, token: Token) {
        for count in self.counts.values_mut() {
            if let Stage::Running(pings) = &mut count.stage {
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
            let mut pings = match count.stage {
                Stage::Running(pings) => pings,
                _ if !has_controls(member, cx) => {
                    return Some(Outcome { member, verdict: Verdict::Fine, loss_percent: None });
                }
                _ if self.may_begin(count, entry, cx) => Pings::new(cx),
                _ => continue,
            };
            if let Some(verdict) = pings.answers.verdict() {
                return Some(self.conclude(count, entry, pings.answers, verdict, cx));
            }
            pings.send_round(member, cx);
            // A short `down_after` must not turn a brief pause or burst into a finding.
            let timeout = probe_timeout(&member).max(Detector::default().probe_timeout);
            count.stage = Stage::Running(pings);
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
        // A lossy member must keep its counts, because nothing else would clear it.
        if is_lossy {
            return true;
        }
        let Stage::Doubted { unanswered } = count.stage else { return true };
        unanswered >= UNANSWERED_COPIES
            && self.own_counts.allow_many(OWN_COUNT_INTERVAL_SECS.into(), cx.now)
    }

    /// Ends a count, and schedules the next one if the member needs it.
    fn conclude(
        &mut self,
        count: Count,
        entry: &Entry,
        answers: Answers,
        mut verdict: Verdict,
        cx: &mut Context<'_>,
    ) -> Outcome {
        self.lossy_controls = answers.are_controls_lossy().then_some(cx.now);
        let member = count.member;
        if let Some(shown) = entry.loss_percent() {
            let unchanged = Outcome { member, verdict, loss_percent: Some(shown) };
            // A late answer is no sign of a repair.
            if verdict == Verdict::Slow {
                self.recount_later(count, cx);
                return unchanged;
            }
            // A lossy member is counted so often that one good count may be chance.
            let is_flawless = answers.of_member >= answers.sent();
            if verdict == Verdict::Fine && !is_flawless && count.repeats == 0 {
                self.insert(
                    Count { due: cx.now, stage: Stage::Scheduled, repeats: 1, ..count },
                    cx,
                );
                return unchanged;
            }
        }
        if matches!(verdict, Verdict::Fine | Verdict::Slow) {
            return Outcome { member, verdict, loss_percent: None };
        }
        // A suspect may be frozen or dead, which is for the failure detector to decide. But a very
        // lossy member is suspect much of the time, so one node's finding lifts that doubt for all.
        if !entry.is_alive() && !count.is_hinted {
            verdict = Verdict::Unclear;
        }
        // On a network that loses datagrams everywhere, one count is not enough.
        if answers.are_controls_noisy() && count.repeats == 0 {
            verdict = Verdict::Unclear;
        }
        let measured = answers.loss_percent();
        let shown = match entry.loss_percent() {
            Some(shown) => shown,
            None if verdict != Verdict::Unclear => measured,
            None => {
                if count.repeats < MAX_REPEATS {
                    let repeats = count.repeats + 1;
                    self.insert(
                        Count { due: cx.now, stage: Stage::Scheduled, repeats, ..count },
                        cx,
                    );
                }
                return Outcome { member, verdict, loss_percent: None };
            }
        };
        let estimate = smooth(count.estimate.unwrap_or(shown), measured);
        self.recount_later(Count { estimate: Some(estimate), ..count }, cx);
        let shown = if estimate.abs_diff(shown) < SHOWN_LOSS_STEP { shown } else { estimate };
        Outcome { member, verdict, loss_percent: Some(shown) }
    }

    fn recount_later(&mut self, last: Count, cx: &mut Context<'_>) {
        let lossy = self.counts.values().filter(|count| count.estimate.is_some()).count() + 1;
        let due = cx.now + times(RECOUNT_WAIT, lossy) + spread(RECOUNT_SPREAD_PER_MEMBER, cx);
        self.insert(Count { estimate: last.estimate, ..Count::new(last.member, due) }, cx);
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
        Self { member, due, stage: Stage::Scheduled, is_hinted: false, repeats: 0, estimate: None }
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
