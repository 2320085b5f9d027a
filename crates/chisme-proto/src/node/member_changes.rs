//! Applies changes to the member table, and notifies the components.

use std::net::SocketAddr;

use super::{Components, Node};
use crate::context::{Context, Spread};
use crate::join::reconnect;
use crate::membership::{Details, StatusChange};
use crate::path::candidates::Socket;
use crate::types::{Id, Incarnation, Status};
use crate::wire::Update;
use crate::{DownCause, Endpoints, Event, MemberState, Output};

impl Node {
    /// Applies an update that admission has accepted. `reporter` is the member that has sent it,
    /// unless that is the member itself.
    pub(super) fn accept_update(
        &mut self,
        update: &Update,
        reporter: Option<Id>,
        spread: Spread,
    ) -> Id {
        let id = match self.members.find(update.hash()) {
            Some(entry) => Id { session: update.session, index: entry.id().index },
            None => self.members.insert(update.name.clone(), update.session, update.endpoints),
        };
        let details = Details {
            endpoints: Some(update.endpoints),
            cause: update.cause().cloned(),
            last_number: update.last_number(),
            flags: Some(update.flags),
            reporter,
        };
        self.apply_update(id, update.status(), details, spread);
        id
    }

    /// Changes the status of a member, and spreads the change.
    pub(super) fn apply(&mut self, id: Id, status: Status) {
        self.apply_update(id, status, Details::default(), Spread::Yes);
    }

    /// Marks a member as down, and spreads that.
    pub(super) fn declare_down(&mut self, id: Id, incarnation: Incarnation, cause: DownCause) {
        let details = Details { cause: Some(cause), ..Details::default() };
        self.apply_update(id, Status::new(MemberState::Down, incarnation), details, Spread::Yes);
    }

    /// Changes the status of a member, unless what is known has precedence. The member table decides that. Then foca and the
    /// other components follow.
    pub(super) fn apply_update(
        &mut self,
        id: Id,
        status: Status,
        details: Details,
        spread: Spread,
    ) {
        let reporter = details.reporter.unwrap_or(id);
        let Some(mut change) = self.members.apply(id, status, details, self.now) else { return };
        if !change.was_up && status.is_up() && self.members.up() > self.config.max_members {
            self.note_over_limit();
        }
        let events = std::mem::take(&mut change.events);
        self.publish(events);
        self.run(|components, cx| components.on_change(&change, spread, cx));
        self.follow_record(&change, reporter);
        if change.has_moved || change.changes_who_is_up {
            self.check_new_addresses(id);
        }
        self.forget_tombstones();
    }

    /// Counts a member beyond `max_members`, and tells the operator of the first one.
    fn note_over_limit(&mut self) {
        self.counters.members_over_limit += 1;
        if self.counters.members_over_limit == 1 {
            tracing::warn!(
                max_members = self.config.max_members,
                "the cluster has more members than max_members allows: raise it to the same value on all nodes"
            );
        }
    }

    /// A member has answered a probe of this node, so no other member can have invented it.
    pub(super) fn member_answered(&mut self, id: &Id) {
        self.members.note_answer(id);
        if let Some(probed) = self.members.exactly(id).and_then(|one| self.local.address_of(one)) {
            self.answered_at(id, probed, Socket::Main);
        }
        self.note_answer();
    }

    /// Somebody has answered this node, so it is not cut off.
    pub(super) fn note_answer(&mut self) {
        self.local.health.note_answer(self.now);
        self.run(|components, cx| components.isolation.answered(cx));
    }

    /// A member names all its endpoints.
    pub(super) fn set_endpoints(&mut self, id: &Id, all: Endpoints) {
        let events = self.members.set_endpoints(id, all);
        self.publish_move(*id, events);
    }

    /// Tells users and components of the new endpoints of a member, if there are such events.
    pub(super) fn publish_move(&mut self, id: Id, events: Vec<Event>) {
        if !events.is_empty() {
            self.publish(events);
            self.check_new_addresses(id);
            self.run(|components, cx| components.lifelines.rebalance(cx));
        }
    }

    /// A member answers at `path`. Sends what has waited for that.
    pub(super) fn set_path(&mut self, id: Id, path: SocketAddr) {
        self.use_path(id, path);
        self.answered_at(&id, path, Socket::Main);
    }

    /// Sends gossip for a member to `path` from now on. That is no evidence for its services.
    pub(super) fn use_path(&mut self, id: Id, path: SocketAddr) {
        let old_path = self.members.at(id.index).and_then(|entry| entry.path());
        self.members.set_path(&id, path);
        if old_path != Some(path) {
            self.run(|components, cx| components.lifelines.path_found(&id, cx));
            // The member may also answer at an address that it prefers.
            if self.members.exactly(&id).is_some_and(|entry| entry.endpoints().rank(path) > 0) {
                self.run(|components, cx| components.address_tests.start_now(id, cx));
            }
        }
        for bytes in self.components.paths.take_held(&id, self.now) {
            self.output(Output::Transmit { to: path, bytes, probe: None });
        }
    }
}

impl Components {
    /// Hands a change to the components that need it.
    fn on_change(&mut self, change: &StatusChange, spread: Spread, cx: &mut Context<'_>) {
        self.schedule.start(cx);
        self.swim.on_change(change, spread, cx);
        self.verifier.on_change(change, cx);
        self.anti_entropy.on_change(change, cx);
        if spread == Spread::Yes {
            self.broadcast.spread(change, cx);
        }
        self.isolation.on_change(change, cx);
        self.pubsub.on_change(change, cx);
        reconnect::on_change(change, cx);
        let is_up = change.status.is_up();
        let has_met_first = !change.was_up && is_up && cx.members.up() == 1;
        let has_lost_last = change.was_up && !is_up && cx.members.up() == 0;
        if has_met_first || has_lost_last {
            self.join.schedule_seeds(cx);
        }
        if change.was_up && !is_up {
            self.join.member_gone(cx);
        }
        self.lifelines.on_change(change, cx);
    }
}
