//! Publishes this node's record and fetches, stores and evicts other members' records.
//!
//! Records are stored in the member table. `transfer` sends and receives them, and `record_history`
//! keeps their deltas.

use std::sync::Arc;
use std::time::Duration;

use super::Node;
use crate::context::{Context, Spread, Timer};
use crate::gossip::record_history::{Rebuilt, RecordHistory};
use crate::gossip::transfer::{Content, Waiting};
use crate::membership::{Entry, RECORD_TIMEOUT, StatusChange};
use crate::types::Id;
use crate::wire::{ContentId, ContentKind, Item, Malformed, Origin, Published, Request};
use crate::{Change, Endpoints, Event, LeaseTime, Output};

/// Methods that publish and serve this node's own record.
impl Node {
    pub(super) fn publish_record(&mut self) {
        let (id, bytes) = self.run(|components, cx| components.metadata.publish(cx));
        self.local.progress.version = id.number;
        self.broadcast_items(Item::broadcast_of(id, &bytes));
        if id.kind == ContentKind::Delta {
            self.components.record_history.add_delta(id, bytes, self.now);
        }
        self.components.anti_entropy.note_change(self.now);
    }

    /// Immediately publishes any changes that are being debounced.
    pub(super) fn flush_record(&mut self) {
        if self.timers.at(Timer::Record).is_some() {
            self.timers.clear(Timer::Record);
            self.publish_record();
        }
    }

    /// Emits an `Updated` event for this node.
    pub(super) fn emit_own_changes(&mut self, changes: Vec<Change>) {
        self.emit_events([Event::Updated(self.local(), changes)]);
    }

    /// Returns the fragments that answer a request for a record or a delta.
    pub(super) fn answer_record_request(&mut self, request: Request, from: Id) -> Vec<Item> {
        let origin = request.id.origin;
        let current = if origin == self.local.origin() {
            self.components.metadata.published()
        } else {
            let publisher = self.members.in_session(origin.hash, origin.session);
            publisher.and_then(|publisher| publisher.record.as_deref())
        };
        let Some(current) = current.filter(|current| current.version >= request.id.number) else {
            self.components.transfer.answer_later(request, from);
            return Vec::new();
        };
        self.components.record_history.answer(&request, current, self.now)
    }
}

/// Methods that fetch, store and evict other members' records.
impl Node {
    /// Fetches the record of a member that came up, or starts the retention timer for a member that
    /// departed. The record is requested from `reporter`, the peer that reported the change.
    pub(super) fn fetch_or_retain_record(&mut self, change: &StatusChange, reporter: Id) {
        let Some(entry) = self.members.get(&change.id) else { return };
        if !change.changes_who_is_up {
            return;
        }
        if !entry.is_up() && entry.record.is_some() {
            self.timers.set_earlier(Timer::Retention, self.now + self.record_retention());
        }
        if !entry.is_record_awaited() {
            return;
        }
        if self.members.record_memory_of_up() >= self.config.max_record_memory {
            return self.refuse_record(change.id);
        }
        self.timers.set_earlier(Timer::AwaitedRecords, self.now + RECORD_TIMEOUT);
        self.fetch_record(entry.origin(), 1, reporter, Spread::No);
    }

    /// Refuses a member's first record if the memory limit has been reached. The record is marked
    /// as unknown, so that users don't mistake it for an empty record.
    pub(super) fn refuse_if_full(&mut self, origin: Origin) {
        if self.members.record_memory_of_up() >= self.config.max_record_memory
            && let Some(publisher) = self.members.in_session(origin.hash, origin.session)
            && publisher.is_known_to_have_no_record()
        {
            self.refuse_record(publisher.id());
        }
    }

    /// Brings a member's record up to at least `version`, fetching the record or its next delta if
    /// needed.
    pub(super) fn fetch_record(&mut self, origin: Origin, version: u64, from: Id, spread: Spread) {
        self.refuse_if_full(origin);
        self.apply_deltas(origin, from, spread);
        let Some(publisher) = self.members.in_session(origin.hash, origin.session) else { return };
        if publisher.version() >= version || self.components.transfer.is_fetching_record(origin) {
            return;
        }
        let id = match publisher.version() {
            0 => ContentId::record(origin, version),
            known => ContentId::delta(origin, known + 1),
        };
        self.fetch(id, from, spread);
    }

    pub(super) fn add_delta(&mut self, id: ContentId, content: Content, from: Id) {
        self.components.record_history.add_delta(id, content.bytes, self.now);
        self.fetch_record(id.origin, id.number, from, content.spread);
        self.answer_waiting(content.waiting);
        self.continue_to_last_record(id.origin, from);
    }

    pub(super) fn add_record(&mut self, id: ContentId, content: Content, from: Id) {
        let Content { bytes, spread, waiting } = content;
        let items = if spread == Spread::Yes { Item::broadcast_of(id, &bytes) } else { Vec::new() };
        if self.store_record(&id, bytes).is_err() {
            self.counters.transfers_refused += 1;
            return;
        }
        self.broadcast_items(items);
        self.apply_deltas(id.origin, from, spread);
        self.answer_waiting(waiting);
        self.continue_to_last_record(id.origin, from);
    }

    /// Keeps fetching if the publisher has left, and a later version is still missing.
    fn continue_to_last_record(&mut self, origin: Origin, from: Id) {
        if let Some(publisher) = self.members.in_session(origin.hash, origin.session)
            && publisher.record.is_some()
        {
            self.fetch_last_record(publisher.id(), from);
        }
    }

    /// Answers the requests that arrived while this node was fetching a record or delta.
    fn answer_waiting(&mut self, waiting: Vec<Waiting>) {
        for Waiting { member, request } in waiting {
            let items = self.answer_record_request(request, member);
            self.run(|components, cx| components.transfer.send(member, &items, cx));
        }
    }

    /// Applies any stored deltas that follow the known record version. Falls back to fetching the
    /// full record if a delta is invalid.
    fn apply_deltas(&mut self, origin: Origin, from: Id, spread: Spread) {
        let publisher = self.members.in_session(origin.hash, origin.session);
        let Some(known) = publisher.and_then(|publisher| publisher.record.as_deref()) else {
            return;
        };
        let first = known.version + 1;
        let last = match self.components.record_history.rebuild(origin, known, self.now) {
            Ok(None) => return,
            Ok(Some(Rebuilt { version, bytes })) => {
                self.store_record(&ContentId::record(origin, version), bytes).map(|()| version)
            }
            Err(malformed) => Err(malformed),
        };
        let Ok(last) = last else {
            self.counters.transfers_refused += 1;
            return self.fetch(ContentId::record(origin, first), from, Spread::No);
        };
        if spread == Spread::No {
            return;
        }
        for version in first..=last {
            if let Some(delta) = self.components.record_history.delta(origin, version) {
                self.broadcast_items(Item::broadcast_of(ContentId::delta(origin, version), delta));
            }
        }
    }

    fn store_record(&mut self, id: &ContentId, bytes: Vec<u8>) -> Result<(), Malformed> {
        let published = match &self.config.shared_records {
            Some(shared) => shared.read(id, bytes)?,
            None => Published::read(id.number, bytes)?,
        };
        let Some(entry) = self.members.find(id.origin.hash) else { return Ok(()) };
        let publisher = entry.id();
        let had_services = entry.has_services();
        // Refuse a new record that doesn't fit. Otherwise every fetch would store it, only to evict
        // it again.
        let memory = self.members.record_memory_of_up() + published.memory_size;
        if entry.record.is_none() && memory > self.config.room_for_records() {
            self.refuse_record(publisher);
            return Ok(());
        }
        if !entry.is_up() {
            self.timers.set_earlier(Timer::Retention, self.now);
            self.output(Output::DepartedChanged);
        }
        if let Some(endpoints) = &published.endpoints {
            self.adopt_published_endpoints(publisher, **endpoints);
        }
        self.set_record(publisher, Some(published));
        self.components.anti_entropy.note_change(self.now);
        if !had_services {
            self.check_new_addresses(publisher);
        }
        self.limit_record_memory();
        Ok(())
    }

    fn adopt_published_endpoints(&mut self, publisher: Id, endpoints: Endpoints) {
        let endpoints = self.run(|_, cx| cx.restrict(endpoints));
        let events = self.members.set_published_endpoints(&publisher, endpoints);
        if !events.is_empty() {
            // A node that has no room for the record learns of the move only from an update.
            self.run(|components, cx| components.broadcast.spread_member(&publisher, cx));
        }
        self.publish_move(publisher, events);
    }

    /// Replaces a member's record, or marks it as unknown if `published` is `None`. A member that
    /// was hidden while its record was pending becomes visible to users.
    fn set_record(&mut self, publisher: Id, published: Option<Arc<Published>>) {
        let was_shown_down = self.members.is_awaited_after_down(&publisher);
        let events = self.members.set_record(&publisher, published, self.now);
        self.emit_events(events);
        if was_shown_down {
            self.run(|components, cx| components.pubsub.on_late_return(&publisher, cx));
        }
        self.run(|components, cx| components.pubsub.deliver_held(publisher, cx));
    }

    /// Stops waiting for overdue records, and shows the affected members to users without a record.
    pub(super) fn end_overdue_waits(&mut self) {
        let awaited: Vec<_> = self.members.awaited_records().collect();
        for (member, deadline) in awaited {
            if deadline > self.now {
                self.timers.set_earlier(Timer::AwaitedRecords, deadline);
                continue;
            }
            self.counters.records_timed_out += 1;
            self.drop_record(member);
        }
    }

    /// Drops departed members' records once the retention time has passed.
    pub(super) fn drop_expired_records(&mut self) {
        let mut expired = Vec::new();
        for entry in self.members.departed_with_records() {
            let end = entry.since + self.record_retention();
            if end <= self.now {
                expired.push(entry.id());
            } else {
                self.timers.set_earlier(Timer::Retention, end);
            }
        }
        for member in expired {
            self.drop_record(member);
        }
    }

    /// Returns how long a departed member's record is kept. This is at least the maximum lease,
    /// because a down member remains a voter for one lease, and its record lists its candidacies.
    fn record_retention(&self) -> Duration {
        self.config.record_retention.clamp(LeaseTime::MAX.length(), self.config.forget_after)
    }

    /// Evicts records to enforce `Config::max_record_memory`, starting with departed members.
    fn limit_record_memory(&mut self) {
        while self.members.record_memory() > self.config.max_record_memory {
            let oldest = self.members.departed_with_records().min_by_key(|entry| entry.since);
            let Some(oldest) = oldest.map(Entry::id) else { break };
            self.drop_record(oldest);
        }
        // Give up on pending records next. This can free memory, because a restarted member's entry
        // may still hold its previous record.
        if self.members.record_memory() >= self.config.max_record_memory {
            let awaited: Vec<_> = self.members.awaited_records().collect();
            for (member, _) in awaited {
                self.refuse_record(member);
            }
        }
        while self.members.record_memory() > self.config.room_for_records() {
            let with_records = self.members.iter().filter(|entry| entry.record.is_some());
            let Some(newest) = with_records.max_by_key(|entry| entry.since) else { break };
            self.refuse_record(newest.id());
        }
    }

    fn refuse_record(&mut self, member: Id) {
        self.counters.records_over_limit += 1;
        if self.counters.records_over_limit == 1 {
            tracing::warn!(
                max_record_memory = self.config.max_record_memory,
                "the tags and services of the members exceed max_record_memory, so those of new members stay unknown: raise the limit"
            );
        }
        self.drop_record(member);
    }

    /// Discards a member's record and marks it as unknown.
    fn drop_record(&mut self, member: Id) {
        self.set_record(member, None);
        if !self.members.get(&member).is_some_and(Entry::is_up) {
            self.output(Output::DepartedChanged);
        }
    }
}

/// Returns whether this node lacks the record or delta identified by `id` and has room to store it.
pub(super) fn is_needed(id: &ContentId, history: &RecordHistory, cx: &Context<'_>) -> bool {
    let Some(publisher) = cx.members.in_session(id.origin.hash, id.origin.session) else {
        return false;
    };
    if publisher.record.is_none() && cx.members.record_memory_of_up() >= cx.config.max_record_memory
    {
        return false;
    }
    if id.kind == ContentKind::Delta && history.delta(id.origin, id.number).is_some() {
        return false;
    }
    publisher.version() < id.number
}
