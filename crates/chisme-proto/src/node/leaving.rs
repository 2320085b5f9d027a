//! Starts this node's leave, and handles the leaves of other members. `join::leave` has the rule
//! for when a leaving node may stop.

use super::{Node, Phase};
use crate::context::{Action, Carrier, Spread, Timer};
use crate::membership::readiness::Evidence;
use crate::membership::{Details, Entry, LEAVE_TIMEOUT, Peer};
use crate::types::{Id, Status};
use crate::wire::{Body, LastPublished, Leaving, LeavingAck};
use crate::{MemberState, StopReason};

impl Node {
    pub(super) fn leave(&mut self) {
        if self.phase != Phase::Running {
            return;
        }
        self.flush_record();
        self.run(|components, cx| components.leases.stop(cx));
        self.phase = Phase::Leaving;
        self.update_readiness(Evidence::Stopping);
        self.local.leaving = Some(LastPublished {
            message: self.components.pubsub.last_number(),
            record: self.local.progress.version,
        });
        self.run(|components, cx| {
            components.pubsub.stop(cx);
            components.broadcast.forward_items(cx);
            components.leave.start(cx);
        });
    }

    /// Stops the node if its leave is complete, and otherwise continues the leave.
    pub(super) fn advance_leave(&mut self) {
        self.run(|components, cx| {
            components.leave.brief_holders(cx);
            // Without the release of their claim, this node's keys would have no owner for a lease.
            if components.leave.may_stop(cx) && !components.leases.is_releasing() {
                return cx.act(Action::Stop(StopReason::Left));
            }
            components.leave.notify_predecessors(cx);
        });
    }

    /// Handles a member's announcement. An unknown sender gets no answer, so it will retry.
    pub(super) fn handle_leaving(&mut self, peer: &Peer, leaving: Leaving) {
        let Some(id) = self.mark_as_left(peer, leaving.last) else { return };
        self.note_source(peer);
        let ack = self.run(|components, cx| components.leave.answer(id, leaving, cx));
        self.send(peer.from, peer.session, &Body::LeavingAck(ack), Carrier::Datagram);
    }

    pub(super) fn handle_leaving_ack(&mut self, peer: &Peer, ack: LeavingAck) {
        if self.phase != Phase::Leaving {
            return;
        }
        if let LeavingAck::AlsoLeaving(last) = ack {
            self.mark_as_left(peer, last);
            return;
        }
        if let Some(member) = self.members.in_session(peer.hash, peer.session) {
            self.components.leave.acknowledged(member.origin(), ack);
        }
    }

    pub(super) fn mark_as_left(&mut self, peer: &Peer, last: LastPublished) -> Option<Id> {
        let id = self.members.in_session(peer.hash, peer.session)?.id();
        let left = Status::new(MemberState::Left, peer.sender.incarnation);
        self.apply_update(
            id,
            left,
            Details { last: Some(last), ..Details::default() },
            Spread::Yes,
        );
        Some(id)
    }

    /// Fetches the last record of a member that has left, if it is missing.
    pub(super) fn fetch_last_record(&mut self, id: Id, reporter: Id) {
        let Some(member) = self.members.get(&id) else { return };
        // A newcomer hears of many old leaves, whose records it has no use for.
        if !member.was_listed() && reporter != id {
            return;
        }
        let Some(version) = self.members.missing_last_record(member) else { return };
        // A leaving node does not compete with the members that stay.
        if self.phase != Phase::Running {
            return self.show_leave(id);
        }
        self.timers.set_earlier(Timer::LastRecords, self.now + LEAVE_TIMEOUT);
        let source =
            if self.members.get(&reporter).is_some_and(Entry::is_up) { reporter } else { id };
        self.fetch_record(member.origin(), version, source, Spread::Yes);
    }

    /// Emits the `Left` events that have waited too long for a last record.
    pub(super) fn show_overdue_leaves(&mut self) {
        let mut overdue = Vec::new();
        for member in self.members.delayed_leaves() {
            let deadline = member.since + LEAVE_TIMEOUT;
            if deadline <= self.now {
                overdue.push(member.id());
            } else {
                self.timers.set_earlier(Timer::LastRecords, deadline);
            }
        }
        for id in overdue {
            self.show_leave(id);
        }
    }

    pub(super) fn show_leave(&mut self, id: Id) {
        let events = self.members.show_leave(id);
        self.emit_events(events);
    }
}
