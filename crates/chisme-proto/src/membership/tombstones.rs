//! Tombstones: the members that are down or have left, and which of them to forget first.

use std::time::Duration;

use super::{Entry, Members};
use crate::MemberState;
use crate::types::Id;

/// The limit of tombstones in a small cluster.
const MIN_TOMBSTONES: usize = 256;

/// How long a member that has left counts as missing. It may have restarted, and not know this side: if all seeds
/// restart at the same time, they find only each other.
pub(crate) const RESTART_WINDOW: Duration = Duration::from_secs(20);

impl Members {
    /// Returns the number of tombstones: members that are only remembered.
    pub(crate) fn tombstones(&self) -> usize {
        self.len() - self.up()
    }

    /// Returns the members that are down or have left, without reading the others.
    pub(crate) fn gone(&self) -> impl Iterator<Item = &Entry> {
        self.tombstones.keys().filter_map(|index| self.at(*index))
    }

    /// Returns the limit of tombstones. It has room for all members that were up at the same time: if a node forgot a dead member
    /// too early, the pages of a slower survivor would bring it back (`power-failure`).
    pub(crate) fn max_tombstones(&self) -> usize {
        MIN_TOMBSTONES.max(self.peak + 1)
    }

    /// Returns the tombstone to forget first: the oldest of a member that left, else the oldest of all.
    /// Members that are down come last because the node still tries to reach them. The newest tombstone stays: a
    /// datagram of that member may still be handled.
    pub(crate) fn tombstone_to_forget(&self) -> Option<Id> {
        let first = self.gone().min_by_key(|entry| {
            let created = self.tombstones[&entry.index];
            let is_newest = created == self.tombstone_clock;
            let has_left = entry.state() == MemberState::Left;
            (is_newest, !has_left, created)
        });
        first.map(Entry::id)
    }
}
