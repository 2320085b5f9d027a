//! Applies changes to the member table, notifies the components, and removes tombstones.

use std::net::SocketAddr;

use super::{Components, Node};
use crate::context::{Context, Spread, Timer};
use crate::join::reconnect;
use crate::membership::{Details, MIN_TOMBSTONE_AGE, StatusChange};
use crate::path::candidates::Socket;
use crate::types::{Id, Incarnation, Status};
use crate::wire::Update;
use crate::{DownCause, DownReason, Endpoints, Event, MemberState, Output};

impl Node {
    /// Applies an update that has passed admission. `reporter` is the member that sent it, or
    /// `None` if the update is first-hand.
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
            last: update.last_published(),
            flags: Some(update.flags),
            reporter,
        };
        self.apply_update(id, update.status(), details, spread);
        id
    }

    /// Changes a member's status and gossips the change.
    pub(super) fn apply(&mut self, id: Id, status: Status) {
        self.apply_update(id, status, Details::default(), Spread::Yes);
    }

    /// Marks a member as down, and broadcasts the change unless this node is probably at fault.
    pub(super) fn declare_down(&mut self, id: Id, incarnation: Incarnation, cause: DownCause) {
        // A deaf node gets no response from any member, so its report is no evidence. Its peers
        // would check the report only briefly, and a frozen member could not refute it. See the
        // test `node_that_hears_nobody_does_not_cut_a_freeze_short_for_others`.
        let suspicion = self.config.detector.suspicion_timeout;
        let may_be_own_fault = cause.reason == DownReason::NoResponse
            && self.local.health.was_deaf_within(suspicion, self.now);
        let spread = if may_be_own_fault { Spread::No } else { Spread::Yes };
        let details = Details { cause: Some(cause), ..Details::default() };
        self.apply_update(id, Status::new(MemberState::Down, incarnation), details, spread);
    }

    /// Applies a status update to the member table, then notifies users and components. Does
    /// nothing if the existing status takes precedence.
    pub(super) fn apply_update(
        &mut self,
        id: Id,
        status: Status,
        details: Details,
        spread: Spread,
    ) {
        let reporter = details.reporter.unwrap_or(id);
        let Some(mut change) = self.members.apply(id, status, details, self.now) else { return };
        self.local.has_had_peer |= status.is_up();
        if !change.was_up && status.is_up() && self.members.up() > self.config.max_members {
            self.note_over_limit();
        }
        let events = std::mem::take(&mut change.events);
        self.emit_events(events);
        self.run(|components, cx| components.on_change(&change, spread, cx));
        self.fetch_or_retain_record(&change, reporter);
        if change.has_moved || change.changes_who_is_up {
            self.check_new_addresses(id);
        }
        if change.has_moved {
            self.follow_move(id);
        }
        if !status.is_up() {
            self.fetch_last_record(id, reporter);
            self.timers.set_earlier(Timer::Tombstones, self.now + MIN_TOMBSTONE_AGE);
            self.limit_tombstones();
        }
    }

    /// Counts a member admitted beyond `max_members` and logs a warning the first time.
    fn note_over_limit(&mut self) {
        self.counters.members_over_limit += 1;
        if self.counters.members_over_limit == 1 {
            tracing::warn!(
                max_members = self.config.max_members,
                "the cluster has more members than max_members allows: raise it to the same value on all nodes"
            );
        }
    }

    /// Records a direct answer from a member. The answer proves that the member exists and that its
    /// address works.
    pub(super) fn member_answered(&mut self, id: &Id) {
        self.members.note_answer(id);
        if let Some(probed) = self.members.get(id).and_then(|one| self.local.address_of(one)) {
            self.answered_at(id, probed, Socket::Main);
        }
        self.note_answer();
    }

    /// Records that a peer answered, which shows that this node is not isolated.
    pub(super) fn note_answer(&mut self) {
        self.local.health.note_answer(self.now);
        self.run(|components, cx| components.isolation.answered(cx));
    }

    /// Replaces a member's advertised endpoints and publishes any change.
    pub(super) fn set_endpoints(&mut self, id: &Id, all: Endpoints) {
        let events = self.members.set_endpoints(id, all);
        self.publish_move(*id, events);
    }

    /// Notifies users and components of a member's new endpoints. Does nothing if `events` is
    /// empty.
    pub(super) fn publish_move(&mut self, id: Id, events: Vec<Event>) {
        if !events.is_empty() {
            self.emit_events(events);
            self.check_new_addresses(id);
            self.follow_move(id);
            self.run(|components, cx| components.lifelines.rebalance(cx));
        }
    }

    /// Looks for a new path to a member that has moved away from its path. Otherwise broadcasts and
    /// answers would go to the old address until a probe to this member fails.
    fn follow_move(&mut self, id: Id) {
        let Some(entry) = self.members.get(&id).filter(|entry| entry.is_up()) else { return };
        if entry.path() != entry.advertised_path() {
            self.run(|components, cx| components.paths.probe_other_addresses(&id, cx));
        }
    }

    /// Like `use_path`, but also records that the member answered at `path`.
    pub(super) fn set_path(&mut self, id: Id, path: SocketAddr) {
        self.use_path(id, path);
        self.answered_at(&id, path, Socket::Main);
    }

    /// Routes a member's gossip to `path` and flushes datagrams that were waiting for a path. Does
    /// not mark the address as working for the member's services.
    pub(super) fn use_path(&mut self, id: Id, path: SocketAddr) {
        let old_path = self.members.at(id.index).and_then(|entry| entry.path());
        let events = self.members.set_path(&id, path);
        self.emit_events(events);
        if old_path != Some(path) {
            self.run(|components, cx| components.lifelines.path_found(&id, cx));
            // If the path is not the member's first choice, test whether a preferred address works
            // too.
            if self.members.get(&id).is_some_and(|entry| entry.endpoints().rank(path) > 0) {
                self.run(|components, cx| components.address_tests.start_now(id, cx));
            }
        }
        for bytes in self.components.paths.take_held(&id, self.now) {
            self.output(Output::Transmit { to: path, bytes, probe: None, swim: None });
        }
    }
}

impl Components {
    /// Notifies the components of a member's status change.
    fn on_change(&mut self, change: &StatusChange, spread: Spread, cx: &mut Context<'_>) {
        if change.is_new_process
            && let Some(member) = cx.members.get(&change.id)
        {
            self.security.windows.note_member(member.hash(), change.id.session);
            self.loss_counts.end(change.id.index);
            self.hints.forget(change.id.index);
        }
        self.schedule.start(cx);
        self.swim.on_change(change, spread, cx);
        self.verifier.on_change(change, cx);
        self.anti_entropy.on_change(change, cx);
        if spread == Spread::Yes {
            self.broadcast.spread(change, cx);
        }
        self.isolation.on_change(change, cx);
        self.flapping.on_change(change, cx.now);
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
            self.join.name_freed(change.id, cx);
        }
        self.lifelines.on_change(change, cx);
    }
}

/// Tombstone removal.
impl Node {
    /// Evicts tombstones until their number is within the limit.
    fn limit_tombstones(&mut self) {
        while self.members.tombstones() > self.members.max_tombstones() {
            let Some(id) = self.members.tombstone_to_forget() else { return };
            self.remove_tombstone(id);
        }
    }

    /// Removes the tombstones that are too old or too many.
    pub(super) fn expire_tombstones(&mut self) {
        let forget_after = self.config.forget_after;
        for id in self.members.expired_tombstones(forget_after, self.now) {
            self.remove_tombstone(id);
        }
        self.run(|components, cx| components.isolation.end_if_none_is_missing(cx));
        if let Some(next) = self.members.next_expiry(forget_after, self.now) {
            // Handle members that departed together in one pass.
            self.timers
                .set(Timer::Tombstones, next.max(self.now + self.config.detector.probe_period));
        }
    }

    fn remove_tombstone(&mut self, id: Id) {
        let Some(entry) = self.members.get(&id) else { return };
        let hash = entry.hash();
        self.show_leave(id);
        self.members.remove(id.index);
        self.output(Output::DepartedChanged);
        self.components.verifier.forget(id.index);
        self.components.flapping.forget(id.index);
        self.components.address_tests.end(id.index);
        self.components.loss_counts.end(id.index);
        self.components.hints.forget(id.index);
        self.components.security.windows.forget(hash);
        self.counters.tombstones_forgotten += 1;
    }
}
