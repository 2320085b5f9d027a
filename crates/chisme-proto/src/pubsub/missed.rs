//! Decides when subscribers receive `Missed`: whenever this node cannot show that it has every message.

use std::time::Duration;

use crate::context::{Context, Timer};
use crate::membership::{Entry, RESTART_WINDOW, StatusChange};
use crate::{Instant, MemberState, Output, Received};

/// The doubts within this time after a `Missed` become one further `Missed`, unless a message comes between them.
const COALESCE_PERIOD: Duration = Duration::from_millis(500);

/// Why messages may be missing.
#[derive(Clone, Copy, Debug)]
pub(super) enum Doubt {
    /// Nobody has filled a gap in the numbers of a sender.
    Gap,
    /// A member is down, so its last number is unknown.
    MemberDown,
    /// A member was out of reach, where it may have confirmed the messages of others.
    MemberReturned,
    /// This node joins, and the cluster has published before.
    Joined,
    /// This node is cut off, or was until now.
    CutOff,
    /// This process was stopped.
    Stopped,
    /// This node has taken a new session, so others had given up the old one.
    NewSession,
}

#[derive(Debug, Default)]
pub(super) struct Missed {
    /// When the readers last got `Missed`.
    last: Option<Instant>,
    /// Whether a doubt has come up since.
    is_pending: bool,
    /// Since when no other member is up, if one ever was.
    alone_since: Option<Instant>,
}

impl Missed {
    pub(super) fn on_change(&mut self, change: &StatusChange, cx: &mut Context<'_>) {
        if let Some(doubt) = self.doubt_after(change, cx) {
            self.report(doubt, cx);
        }
        if change.was_up && cx.members.up() == 0 {
            self.alone_since = Some(cx.now);
        }
    }

    fn doubt_after(&self, change: &StatusChange, cx: &Context<'_>) -> Option<Doubt> {
        let is_down = change.status.state == MemberState::Down;
        // A process has ended without saying its last number.
        if change.was_up && (is_down || change.is_new_process) {
            return Some(Doubt::MemberDown);
        }
        // So has one whose whole life this node has missed.
        if is_down {
            return change.is_new_process.then_some(Doubt::MemberDown);
        }
        if change.previous_state == Some(MemberState::Down) {
            return Some(Doubt::MemberReturned);
        }
        // Suspicions and leaves hide nothing. Below here, a member comes up.
        if change.was_up || !change.status.is_up() {
            return None;
        }
        // This node was alone, and others may have published meanwhile.
        if cx.members.up() == 1 && !self.is_restart_of_only_peer(change, cx) {
            return Some(Doubt::Joined);
        }
        // A member that has left restarts.
        if change.previous_state.is_some() {
            return None;
        }
        // An unknown member that is not just joining comes from another cluster, or from behind a
        // partition that is older than this node
        // (`reader_that_joined_during_a_partition_gets_missed`).
        let member = cx.members.exactly(&change.id)?;
        member.is_established(cx.now).then_some(Doubt::MemberReturned)
    }

    /// Returns whether the only peer has left and is back at once. Then nobody can have confirmed a message meanwhile.
    fn is_restart_of_only_peer(&self, change: &StatusChange, cx: &Context<'_>) -> bool {
        if change.previous_state != Some(MemberState::Left) {
            return false;
        }
        if self.alone_since.is_none_or(|since| cx.now - since >= RESTART_WINDOW) {
            return false;
        }
        // Another member that has just departed may be back, too, and have confirmed messages of this one.
        cx.members.gone().all(|other| cx.now - other.since >= RESTART_WINDOW)
    }

    /// Users see a member come back that they saw down. `Missed` came when the node heard of the
    /// member, and is repeated if the member's record has taken longer to arrive.
    pub(super) fn on_late_return(&mut self, member: &Entry, cx: &mut Context<'_>) {
        if cx.now - member.since >= COALESCE_PERIOD {
            self.report(Doubt::MemberReturned, cx);
        }
    }

    /// Returns whether the readers have got `Missed` later than this.
    pub(super) fn has_come_after(&self, time: Instant) -> bool {
        self.last.is_some_and(|last| last > time)
    }

    /// Gives the readers `Missed`: at once, or together with further doubts if they have just got one.
    pub(super) fn report(&mut self, doubt: Doubt, cx: &mut Context<'_>) {
        tracing::debug!(?doubt, "messages may be missing");
        self.is_pending = true;
        match self.last {
            Some(last) if cx.now - last < COALESCE_PERIOD => {
                cx.timers.set_earlier(Timer::Missed, last + COALESCE_PERIOD);
            }
            _ => self.flush(cx),
        }
    }

    /// Gives the readers the `Missed` that waits, if there is one.
    pub(super) fn flush(&mut self, cx: &mut Context<'_>) {
        if std::mem::take(&mut self.is_pending) {
            self.last = Some(cx.now);
            cx.timers.clear(Timer::Missed);
            cx.counters.messages_missed += 1;
            cx.output(Output::Received(Received::Missed));
        }
    }
}
