//! What the member table knows about members that have left.
//!
//! A leave often overtakes the member's last record. Users then keep seeing the member as it was
//! until that record has arrived, so that the `Left` event carries it.

use std::time::Duration;

use super::{Entry, Members};
use crate::types::{Id, Index};
use crate::{Event, Instant, MemberState, MemberView};

/// The longest time that a leaving node waits for other members. Also the longest delay of a `Left`
/// event.
pub(crate) const LEAVE_TIMEOUT: Duration = Duration::from_secs(1);

impl Entry {
    /// Returns whether the member has left less than `window` ago.
    pub(crate) fn has_left_within(&self, window: Duration, now: Instant) -> bool {
        self.state() == MemberState::Left && now - self.since < window
    }

    /// Returns whether the member is up, or is leaving and may still gossip and answer.
    pub(crate) fn may_be_running(&self, now: Instant) -> bool {
        self.is_up() || self.has_left_within(LEAVE_TIMEOUT, now)
    }
}

impl Members {
    /// Returns the version of a departed member's last record, if this node lacks it.
    pub(crate) fn missing_last_record(&self, entry: &Entry) -> Option<u64> {
        let last = *self.last_records.get(&entry.index)?;
        (entry.version() < last).then_some(last)
    }

    /// Returns the members whose `Left` event waits for their last record.
    pub(crate) fn delayed_leaves(&self) -> impl Iterator<Item = &Entry> {
        self.views_before_leave.keys().filter_map(|index| self.at(*index))
    }

    /// Ends the delay of a member's `Left` event, if any, and returns the event.
    pub(crate) fn show_leave(&mut self, id: Id) -> Vec<Event> {
        let Some(old_view) = self.views_before_leave.remove(&id.index) else { return Vec::new() };
        self.publish(id.index, Some(old_view))
    }

    /// Delays the `Left` event of a member whose last record is missing.
    pub(super) fn delay_leave(&mut self, index: Index, old_view: Option<&MemberView>) {
        let Some(entry) = self.at(index) else { return };
        if let Some(view) = old_view
            && view.state.is_up()
            && view.is_record_known
            && view.session == entry.session
            && self.missing_last_record(entry).is_some()
        {
            self.views_before_leave.insert(index, view.clone());
        }
    }
}
