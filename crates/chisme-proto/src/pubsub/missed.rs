//! Decides when subscribers receive `Missed`: whenever this node can't prove that it has every
//! message.

use std::time::Duration;

use crate::context::{Context, Timer};
use crate::membership::{Entry, RESTART_WINDOW, StatusChange};
use crate::{Instant, MemberState, Output, Received};

/// After a `Missed` is delivered, further losses within this period are coalesced into a single
/// `Missed`. Delivering a message flushes the pending `Missed` early.
const COALESCE_PERIOD: Duration = Duration::from_millis(500);

/// Why messages may be missing.
#[derive(Clone, Copy, Debug)]
pub(super) enum MissReason {
    /// A gap in a sender's message numbers couldn't be filled.
    Gap,
    /// A member went down, so its last message number is unknown.
    MemberDown,
    /// An unreachable member is back, and may have acknowledged messages that this node never saw.
    MemberReturned,
    /// This node has just joined, and the cluster may have published before that.
    Joined,
    /// This node became cut off, or has just reconnected.
    CutOff,
    /// This process was paused.
    Stopped,
    /// This node started a new session, so peers may have stopped sending to the old one.
    NewSession,
}

#[derive(Debug, Default)]
pub(super) struct Missed {
    /// When subscribers last received `Missed`.
    last: Option<Instant>,
    /// Whether another `Missed` is waiting to be delivered.
    is_pending: bool,
    /// When this node most recently lost its last peer.
    alone_since: Option<Instant>,
}

impl Missed {
    pub(super) fn on_change(&mut self, change: &StatusChange, cx: &mut Context<'_>) {
        if let Some(reason) = self.reason_after(change, cx) {
            self.report(reason, cx);
        }
        if change.was_up && cx.members.up() == 0 {
            self.alone_since = Some(cx.now);
        }
    }

    fn reason_after(&self, change: &StatusChange, cx: &Context<'_>) -> Option<MissReason> {
        let is_down = change.status.state == MemberState::Down;
        // The member's process ended without announcing its last message number, so its final
        // messages may have been lost.
        if change.was_up && (is_down || change.is_new_process) {
            return Some(MissReason::MemberDown);
        }
        // If a process is already down when we first hear of it, we may have missed everything it
        // published.
        if is_down {
            return change.is_new_process.then_some(MissReason::MemberDown);
        }
        if change.previous_state == Some(MemberState::Down) {
            return Some(MissReason::MemberReturned);
        }
        // Suspicions and graceful leaves don't cause undetected message loss. All checks below
        // concern a member that has just come up.
        if change.was_up || !change.status.is_up() {
            return None;
        }
        // This is our only peer, and the cluster may have published while we were alone.
        if cx.members.up() == 1 && !self.is_restart_of_only_peer(change, cx) {
            return Some(MissReason::Joined);
        }
        // A member that restarts after a graceful leave has already announced its last message
        // number.
        if change.previous_state.is_some() {
            return None;
        }
        // If a newly discovered member has been running for a while, we may have missed its
        // messages. It was either in a separate cluster or behind a partition that began before
        // this node started (see the test `reader_that_joined_during_a_partition_gets_missed`).
        let member = cx.members.get(&change.id)?;
        member.is_established(cx.now).then_some(MissReason::MemberReturned)
    }

    /// Returns whether this node's only peer left and promptly restarted. If so, nothing was
    /// missed, because there was no other member to acknowledge the peer's messages.
    fn is_restart_of_only_peer(&self, change: &StatusChange, cx: &Context<'_>) -> bool {
        if change.previous_state != Some(MemberState::Left) {
            return false;
        }
        if self.alone_since.is_none_or(|since| cx.now - since >= RESTART_WINDOW) {
            return false;
        }
        // Require that no other member departed recently, since it too may have restarted and
        // acknowledged the peer's messages.
        cx.members.gone().all(|other| cx.now - other.since >= RESTART_WINDOW)
    }

    /// Called when a member that was down becomes visible to users again. `Missed` was already
    /// reported when the member returned, and is reported again if the member's record took
    /// `COALESCE_PERIOD` or longer to arrive.
    pub(super) fn on_late_return(&mut self, member: &Entry, cx: &mut Context<'_>) {
        if cx.now - member.since >= COALESCE_PERIOD {
            self.report(MissReason::MemberReturned, cx);
        }
    }

    /// Returns whether subscribers have received `Missed` since `time`.
    pub(super) fn has_come_after(&self, time: Instant) -> bool {
        self.last.is_some_and(|last| last > time)
    }

    /// Reports `Missed` to subscribers. Delivery is deferred if they already received one within
    /// `COALESCE_PERIOD`.
    pub(super) fn report(&mut self, reason: MissReason, cx: &mut Context<'_>) {
        tracing::debug!(?reason, "messages may be missing");
        self.is_pending = true;
        match self.last {
            Some(last) if cx.now - last < COALESCE_PERIOD => {
                cx.timers.set_earlier(Timer::Missed, last + COALESCE_PERIOD);
            }
            _ => self.flush(cx),
        }
    }

    /// Delivers the pending `Missed`, if any.
    pub(super) fn flush(&mut self, cx: &mut Context<'_>) {
        if std::mem::take(&mut self.is_pending) {
            self.last = Some(cx.now);
            cx.timers.clear(Timer::Missed);
            cx.counters.messages_missed += 1;
            cx.output(Output::Received(Received::Missed));
        }
    }
}
