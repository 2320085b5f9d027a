//! Starts the counts of lost datagrams, publishes their results, and follows other nodes' hints.
//!
//! `path::loss` runs the counts, and `path::hints` spreads the hints.

use std::time::Duration;

use super::{Components, Node};
use crate::Event;
use crate::context::Context;
use crate::membership::{Entry, Peer};
use crate::path::loss::{Outcome, Verdict};
use crate::path::reachability::ROUNDS as TEST_ROUNDS;
use crate::types::Id;
use crate::wire::{Finding, Hint};

impl Node {
    /// Handles a member's direct answer to a probe or an address test that was sent `copies` times.
    /// The answer has been on its way for at most `delay`.
    pub(super) fn answered_after(&mut self, id: Id, copies: u32, delay: Duration) {
        let Some(entry) = self.member_with_services(&id) else { return };
        let mut unanswered = copies.saturating_sub(1);
        if entry.is_unreachable() {
            unanswered += u32::from(TEST_ROUNDS);
        }
        // The other copies may only be waiting in the queue of an overloaded member.
        if delay < self.components.verifier.probe_timeout(&id, &self.config.detector) {
            self.run(|components, cx| components.loss_counts.probe_answered(id, unanswered, cx));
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
            self.run(|components, cx| components.pass_on(outcome, &events, cx));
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

    /// Tells the other members what a count has found. `events` are the changes that it has caused.
    fn pass_on(&mut self, outcome: Outcome, events: &[Event], cx: &mut Context<'_>) {
        let Some(member) = cx.members.get(&outcome.member) else { return };
        match outcome.verdict {
            Verdict::Lossy if events.is_empty() => self.hints.repeat_lossy(member, cx),
            Verdict::Lossy => self.hints.announce(member, Finding::Lossy, cx),
            Verdict::Fine if !events.is_empty() => self.hints.announce(member, Finding::Fine, cx),
            Verdict::Silent if !member.is_unreachable() => {
                self.hints.announce(member, Finding::Lossy, cx);
                self.address_tests.start_now(outcome.member, cx);
            }
            Verdict::Fine | Verdict::Slow | Verdict::Unclear | Verdict::Silent => {}
        }
    }

    /// Tells the other members that a member has become unreachable. One hint is enough for a whole
    /// zone, because each node that fails to reach the member goes on to test its neighbours.
    pub(super) fn announce_unreachable(&mut self, id: Id, cx: &mut Context<'_>) {
        let Some(member) = cx.members.get(&id) else { return };
        let is_first = self.address_tests.note_unreachable(cx.now);
        if is_first && member.loss_percent().is_none() && self.loss_counts.can_judge(cx) {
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
