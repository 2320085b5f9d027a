//! Record storage and memory accounting for the member table.
//!
//! Users see a member only once its record has arrived. Until then the member is *awaited*: the
//! components treat it like any other member, while users keep seeing its previous state.

use std::sync::Arc;

use super::entry::RecordState;
use super::events::replaced;
use super::{Entry, Members};
use crate::types::{Id, Index};
use crate::wire::Published;
use crate::{Event, Instant, MemberState, MemberView};

impl Members {
    /// Hides a member that has just come up until its record arrives. If the member replaces a
    /// process that users saw as up, returns the `Down` event for the old process.
    pub(super) fn await_record(
        &mut self,
        index: Index,
        mut view_before: Option<MemberView>,
        now: Instant,
    ) -> Vec<Event> {
        let mut events = Vec::new();
        if let Some(old) = view_before.take_if(|old| old.state.is_up()) {
            let down = replaced(old, now);
            events.push(Event::Down(down.clone()));
            view_before = Some(down);
        }
        self.awaited.insert(index, view_before, now);
        self.change(index, |entry| entry.record_state = RecordState::Awaited);
        events
    }

    /// Stops waiting for a member's record. The caller must then publish the member.
    pub(super) fn end_wait(&mut self, index: Index) {
        if self.awaited.remove(index)
            && let Some(entry) = self.at_mut(index)
        {
            entry.record_state = RecordState::Unknown;
        }
    }

    /// Replaces a member's record, or marks it unknown if `published` is `None`. Returns the
    /// resulting events.
    pub(crate) fn set_record(
        &mut self,
        id: &Id,
        published: Option<Arc<Published>>,
        now: Instant,
    ) -> Vec<Event> {
        let Some(entry) = self.get(id) else { return Vec::new() };
        let old_view = self.view(entry);
        if entry.is_record_awaited() && published.is_some() {
            self.awaited.last_arrival = now;
        }
        self.end_wait(id.index);
        self.change(id.index, |entry| {
            entry.record_state =
                if published.is_some() { RecordState::Known } else { RecordState::Unknown };
            entry.record = published;
        });
        let mut events = self.publish(id.index, old_view);
        if self.get(id).is_some_and(|entry| self.missing_last_record(entry).is_none()) {
            events.extend(self.show_leave(*id));
        }
        events
    }

    /// Returns whether users still see a member as down because its record has not arrived yet.
    pub(crate) fn is_awaited_after_down(&self, id: &Id) -> bool {
        self.awaited.view_before(id.index).is_some_and(|view| view.state == MemberState::Down)
    }

    /// Restarts the timeouts for awaited records. Called after this process was paused.
    pub(crate) fn restart_record_timeouts(&mut self, now: Instant) {
        self.awaited.last_arrival = now;
    }

    /// Returns the members whose records are awaited, with their deadlines.
    pub(crate) fn awaited_records(&self) -> impl Iterator<Item = (Id, Instant)> {
        let deadlines = self.awaited.deadlines();
        deadlines.filter_map(|(index, deadline)| Some((self.at(index)?.id(), deadline)))
    }

    /// Returns whether a record is still awaited for any member that came up at or before `time`.
    pub(crate) fn awaits_record_since(&self, time: Instant) -> bool {
        self.awaited.has_wait_since(time)
    }

    /// Returns the memory used by all members' records, in bytes.
    pub(crate) const fn record_memory(&self) -> usize {
        self.up_record_memory + self.departed_record_memory + self.awaited.memory()
    }

    /// Returns the memory used by the records of up members, in bytes.
    pub(crate) const fn record_memory_of_up(&self) -> usize {
        self.up_record_memory
    }

    /// Returns the departed members that still have their records.
    pub(crate) fn departed_with_records(&self) -> impl Iterator<Item = &Entry> {
        self.gone().filter(|entry| entry.record.is_some())
    }
}
