//! Graceful leave: hands this node's leave and last record over to members that stay.
//!
//! A leaving node keeps gossiping and answering until both of these hold, or its time is up:
//!
//! - The members that hold lifelines to it have its leave. They would take its exit for a crash.
//! - Three members that stay, or all that there are, have its leave and its last record.
//!
//! A member that is leaving too says so, and is then no longer up. So the announcement moves
//! backwards on the ring until it reaches members that stay. If hardly any stay, a node also
//! waits while other leaving members still ask it.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crate::context::{Action, Context, Timer};
use crate::membership::{Entry, LEAVE_TIMEOUT, LIFELINES_PER_NODE};
use crate::types::{Id, NameHash};
use crate::wire::{
    Body, ContentId, Item, Leaving, LeavingAck, Origin, Update, pack, write_updates,
};
use crate::{Instant, MemberState};

/// The number of ring predecessors that are notified in each round. If too few members answer, the
/// round adds as many others.
const FANOUT: usize = 8;

/// The number of members that must have the leave and the last record.
const HEIRS: usize = 3;

const ROUND_INTERVAL: Duration = Duration::from_millis(50);

/// How long a leave may take to spread. A node passes younger leaves on when it leaves itself.
const RECENT_LEAVE: Duration = Duration::from_secs(3);

/// The maximum number of recent leaves that are passed to a member at once.
const MAX_PASSED_LEAVES: usize = 128;

#[derive(Debug, Default)]
pub(crate) struct Leave {
    since: Instant,
    /// The notified members, with their latest answers. Bounded by the member table.
    answers: BTreeMap<Origin, Option<LeavingAck>>,
    /// The lifeline holders that this node has passed the earlier leaves to.
    briefed: BTreeSet<Origin>,
    /// When another leaving member last needed an answer from this node.
    last_asked: Option<Instant>,
}

impl Leave {
    pub(crate) fn start(&mut self, cx: &mut Context<'_>) {
        self.since = cx.now;
        cx.timers.set(Timer::Leave, cx.now + ROUND_INTERVAL);
        if cx.members.up() >= HEIRS {
            return;
        }
        // A partition may just have healed. Don't wait for answers, as most down members are dead.
        let down = cx.members.gone().filter(|member| member.state() == MemberState::Down);
        for member in latest(down) {
            self.notify(member, None, cx);
        }
    }

    /// Passes the earlier leaves to the lifeline holders that have answered since the last call.
    pub(crate) fn brief_holders(&mut self, cx: &mut Context<'_>) {
        for holder in predecessors(cx).take(LIFELINES_PER_NODE) {
            if self.answer_of(holder).is_some() && self.briefed.insert(holder.origin()) {
                self.pass_earlier_leaves(holder, cx);
            }
        }
    }

    /// Returns whether the handover is complete, or its time is up.
    pub(crate) fn may_stop(&self, cx: &Context<'_>) -> bool {
        cx.now - self.since >= LEAVE_TIMEOUT || self.is_complete(cx) && !self.is_needed(cx)
    }

    /// Notifies the members that have become this node's nearest predecessors.
    pub(crate) fn notify_predecessors(&mut self, cx: &mut Context<'_>) {
        for member in predecessors(cx).take(FANOUT) {
            if !self.answers.contains_key(&member.origin()) {
                self.notify(member, None, cx);
            }
        }
    }

    /// Repeats the announcement, and tries further members if too few have answered.
    pub(crate) fn next_round(&mut self, cx: &mut Context<'_>) {
        cx.timers.set(Timer::Leave, cx.now + ROUND_INTERVAL);
        if self.is_complete(cx) {
            return;
        }
        if predecessors(cx).all(|member| self.answers.contains_key(&member.origin())) {
            // Each member has been tried, so start over with those that have not answered.
            self.answers.retain(|_, answer| answer.is_some());
        }
        let silent = predecessors(cx).find(|member| self.answer_of(member).is_none());
        for member in self.receivers(cx) {
            self.notify(member, silent.map(Entry::hash), cx);
        }
    }

    /// Records the answer of a member that stays.
    pub(crate) fn acknowledged(&mut self, by: Origin, ack: LeavingAck) {
        self.answers.insert(by, Some(ack));
    }

    /// Returns the answer to another member's announcement. If that member waits for one that has
    /// left, sends it the recent leaves from there on.
    pub(crate) fn answer(&mut self, to: Id, leaving: Leaving, cx: &mut Context<'_>) -> LeavingAck {
        if let Some(silent) = leaving.silent.and_then(|hash| cx.members.find(hash))
            && silent.has_left_within(RECENT_LEAVE, cx.now)
        {
            let leaves = recent_leaves(cx.members.after(silent.hash()).rev(), cx.now);
            send_leaves(to, &leaves, cx);
        }
        self.last_asked = Some(cx.now);
        if let Some(last) = cx.local.leaving {
            return LeavingAck::AlsoLeaving(last);
        }
        let has_record =
            cx.members.get(&to).is_some_and(|one| one.version() >= leaving.last.record);
        // The member may also be the last one to have the record of an earlier leave.
        let awaits_others = cx.members.delayed_leaves().next().is_some();
        if has_record && !awaits_others { LeavingAck::Complete } else { LeavingAck::Fetching }
    }

    /// Passes the leaves just before this node's own to a holder, which is about to open lifelines
    /// to those members. This node may be the only one left that knows of them.
    fn pass_earlier_leaves(&mut self, holder: &Entry, cx: &mut Context<'_>) {
        let earlier = cx.members.after(cx.local.hash).filter(|one| one.since < self.since);
        let leaves = recent_leaves(earlier, cx.now);
        send_leaves(holder.id(), &leaves, cx);
        if offer_records(holder.id(), &leaves, cx) {
            // The holder's answer did not cover these records, so wait for its next one.
            self.answers.insert(holder.origin(), Some(LeavingAck::Fetching));
        }
    }

    /// Returns the members to notify in this round: the nearest predecessors, further ones while
    /// too few have answered, and other leaving members while none has.
    fn receivers<'a>(&self, cx: &Context<'a>) -> Vec<&'a Entry> {
        let mut receivers = Vec::new();
        let mut untried = Vec::new();
        let mut answered = 0;
        for (distance, member) in predecessors(cx).enumerate() {
            let has_answered = self.answer_of(member).is_some();
            if distance < FANOUT || has_answered && answered < HEIRS {
                receivers.push(member);
                answered += usize::from(has_answered);
            } else if untried.len() < FANOUT && !self.answers.contains_key(&member.origin()) {
                untried.push(member);
            }
        }
        if answered < HEIRS {
            receivers.extend(untried);
        }
        if answered == 0 {
            // The silent members may have left already, and only other leaving members know.
            let leaving = cx.members.gone().filter(|member| member.may_be_running(cx.now));
            receivers.extend(latest(leaving));
        }
        receivers
    }

    fn notify(&mut self, member: &Entry, silent: Option<NameHash>, cx: &mut Context<'_>) {
        self.answers.entry(member.origin()).or_default();
        let last = cx.local.leaving.unwrap_or_default();
        cx.send_to(member.id(), Body::Leaving(Leaving { last, silent }));
    }

    fn is_complete(&self, cx: &Context<'_>) -> bool {
        let mut holders = predecessors(cx).take(LIFELINES_PER_NODE);
        if holders.any(|holder| self.answer_of(holder).is_none()) {
            return false;
        }
        let mut heirs = 0;
        for (origin, answer) in &self.answers {
            let Some(member) = cx.members.in_session(origin.hash, origin.session) else { continue };
            if member.is_up() && *answer == Some(LeavingAck::Complete) {
                heirs += 1;
            }
        }
        heirs >= HEIRS.min(cx.members.up())
    }

    /// Returns whether other leaving members may still need an answer. If hardly any member stays,
    /// they have nobody else to ask, and would wait for this node until their time is up.
    fn is_needed(&self, cx: &Context<'_>) -> bool {
        let was_just_asked = self.last_asked.is_some_and(|at| cx.now - at < ROUND_INTERVAL * 2);
        was_just_asked && cx.members.up() < HEIRS
    }

    fn answer_of(&self, member: &Entry) -> Option<LeavingAck> {
        *self.answers.get(&member.origin())?
    }
}

/// Returns the members that are up, going backwards on the ring.
fn predecessors<'a>(cx: &Context<'a>) -> impl Iterator<Item = &'a Entry> + use<'a> {
    cx.members.up_after(cx.local.hash).rev()
}

/// Returns up to [`FANOUT`] members, beginning with the one that departed last.
fn latest<'a>(departed: impl Iterator<Item = &'a Entry>) -> Vec<&'a Entry> {
    let mut departed: Vec<&Entry> = departed.collect();
    departed.sort_by_key(|member| Reverse(member.since));
    departed.truncate(FANOUT);
    departed
}

fn recent_leaves<'a>(members: impl Iterator<Item = &'a Entry>, now: Instant) -> Vec<&'a Entry> {
    let recent = members.filter(|one| one.was_listed() && one.has_left_within(RECENT_LEAVE, now));
    recent.take(MAX_PASSED_LEAVES).collect()
}

fn send_leaves(to: Id, leaves: &[&Entry], cx: &mut Context<'_>) {
    let mut updates: Vec<Update> =
        leaves.iter().map(|member| cx.members.update_about(member, cx.now)).collect();
    updates.retain(Update::is_valid);
    for list in pack(&updates, cx.local.room()) {
        cx.send_to(to, Body::Updates(write_updates(list).into()));
    }
}

/// Offers the last records of members that have left. Returns whether there were any.
fn offer_records(to: Id, leaves: &[&Entry], cx: &mut Context<'_>) -> bool {
    let mut items = Vec::new();
    for member in leaves.iter().filter(|member| member.version() > 0) {
        items.push(Item::Offer(ContentId::record(member.origin(), member.version())));
    }
    if items.is_empty() {
        return false;
    }
    cx.act(Action::SendItems { to, items });
    true
}
