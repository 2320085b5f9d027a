//! Starts the counts of lost datagrams, publishes their results, and follows other nodes' hints.
//!
//! `path::loss` runs the counts, and `path::hints` spreads the hints.

use std::time::Duration;

use super::{Components, Node};
use crate::context::Context;
use crate::membership::{Entry, Peer};
use crate::path::loss::{Outcome, Verdict};
use crate::types::Id;
use crate::wire::{Finding, Hint};

/// How many copies of a probe must be unanswered to start a count. With one, a network that loses
/// 1 % of its datagrams would be counted all the time.
const UNANSWERED_COPIES: u32 = 2;

impl Node {
    /// Handles a member's direct answer to a probe or an address test that was sent `copies` times.
    /// The answer has been on its way for at most `delay`.
    pub(super) fn answered_after(&mut self, id: Id, copies: u32, delay: Duration) {
        let Some(entry) = self.member_with_services(&id) else { return };
        // An unreachable member has left a whole test unanswered.
        let has_missed_copies = copies > UNANSWERED_COPIES || entry.is_unreachable();
        // The other copies may only be waiting in the queue of an overloaded member.
        let is_timely = delay < self.components.verifier.probe_timeout(&id, &self.config.detector);
        if has_missed_copies && is_timely {
            self.run(|components, cx| components.loss_counts.doubt(id, cx));
        }
    }

    /// Handles a member that has refuted this node's suspicion before it has answered the probe.
    /// That is no news if the member is unreachable.
    pub(super) fn refuted_without_answer(&mut self, id: Id) {
        if self.member_with_services(&id).is_some_and(|entry| !entry.is_unreachable()) {
            self.run(|components, cx| components.loss_counts.doubt(id, cx));
        }
    }

    /// Resumes the counts of a lossy member. They pause while it is down or unreachable, or has no
    /// services.
    pub(super) fn resume_loss_counts(&mut self, id: Id) {
        let Some(entry) = self.member_with_services(&id) else { return };
        if entry.loss_percent().is_some() && !self.components.loss_counts.has_count(&id) {
            self.run(|components, cx| components.loss_counts.start_soon(id, cx));
        }
    }

    /// Sends the pings that are due, and publishes the results of the counts that have ended.
    pub(super) fn run_loss_counts(&mut self) {
        while let Some(outcome) = self.run(Components::next_loss_outcome) {
            let events = self.members.set_loss(&outcome.member, outcome.loss_percent);
            self.run(|components, cx| components.pass_on(outcome, cx));
            self.emit_events(events);
        }
    }

    /// Forwards a hint, and tests its member if this node has found something else.
    pub(super) fn handle_hint(&mut self, peer: &Peer, hint: Hint) {
        if self.admit_sender(peer).is_none() {
            return;
        }
        let Some(id) = self.members.by_short_id(hint.member).map(Entry::id) else { return };
        if self.member_with_services(&id).is_some() {
            self.run(|components, cx| components.follow_hint(id, hint.finding, cx));
        }
    }
}

impl Components {
    fn next_loss_outcome(&mut self, cx: &mut Context<'_>) -> Option<Outcome> {
        let settings = &cx.config.detector;
        self.loss_counts.next_outcome(|id| self.verifier.probe_timeout(id, settings), cx)
    }

    /// Tells the other members what a count has found.
    fn pass_on(&mut self, outcome: Outcome, cx: &mut Context<'_>) {
        let Some(member) = cx.members.get(&outcome.member) else { return };
        match outcome.verdict {
            Verdict::Fine if outcome.was_lossy => {
                self.hints.announce(member, Finding::Fine, cx);
                return;
            }
            Verdict::Lossy => {}
            Verdict::Silent if !member.is_unreachable() => {
                self.address_tests.start_now(outcome.member, cx);
            }
            _ => return,
        }
        let has_reported = if outcome.was_lossy {
            self.hints.repeat_lossy(member, cx)
        } else {
            self.hints.announce(member, Finding::Lossy, cx)
        };
        if has_reported {
            self.loss_counts.become_reporter(&outcome.member, cx);
        }
    }

    /// Tells the other members that a member has become unreachable. One hint is enough for a whole
    /// zone, because each node that fails to reach the member goes on to test its neighbours.
    pub(super) fn announce_unreachable(&mut self, id: Id, cx: &mut Context<'_>) {
        let Some(member) = cx.members.get(&id) else { return };
        if member.loss_percent().is_some() {
            return;
        }
        if self.address_tests.note_unreachable(cx.now) && self.loss_counts.can_judge(cx) {
            self.hints.announce(member, Finding::Unreachable, cx);
        }
    }

    fn follow_hint(&mut self, id: Id, finding: Finding, cx: &mut Context<'_>) {
        let Some(member) = cx.members.get(&id) else { return };
        if !self.hints.forward(member, finding, cx) {
            return;
        }
        let is_lossy = member.loss_percent().is_some();
        match finding {
            Finding::Fine if is_lossy || self.loss_counts.has_count(&id) => {
                self.loss_counts.start_soon(id, cx);
                if member.is_unreachable() {
                    self.address_tests.start_soon(id, cx);
                }
            }
            Finding::Lossy if is_lossy => self.loss_counts.stop_being_reporter(&id),
            _ if is_lossy || !self.loss_counts.can_judge(cx) => {}
            Finding::Lossy => self.loss_counts.follow_hint(id, cx),
            Finding::Unreachable
                if !member.is_unreachable() && !self.address_tests.is_running(&id) =>
            {
                self.address_tests.start_soon(id, cx);
            }
            Finding::Unreachable | Finding::Fine => {}
        }
    }
}
