//! Tombstones: the members that are down or have left, and which of them to forget first.

use std::time::Duration;

use rand::rngs::ChaCha8Rng;
use rand::seq::IndexedRandom;

use super::{Entry, Members};
use crate::MemberState;
use crate::types::Id;

/// The number of tombstones that the table may hold however small the cluster is.
const MIN_TOMBSTONES: usize = 256;

/// How long to keep dialling a member after it leaves. It may have restarted without finding the
/// cluster: if all seeds restart at once, they find only each other.
pub(crate) const RESTART_WINDOW: Duration = Duration::from_secs(20);

impl Members {
    /// Returns the number of members that are down or have left.
    pub(crate) fn tombstones(&self) -> usize {
        self.len() - self.up()
    }

    /// Iterates over the members that are down or have left, without scanning the whole table.
    pub(crate) fn gone(&self) -> impl Iterator<Item = &Entry> {
        self.tombstones.keys().filter_map(|index| self.at(*index))
    }

    /// Picks a random member that is down.
    pub(crate) fn random_down(&self, rng: &mut ChaCha8Rng) -> Option<&Entry> {
        let down: Vec<&Entry> =
            self.gone().filter(|entry| entry.state() == MemberState::Down).collect();
        down.choose(rng).copied()
    }

    /// Returns the maximum number of tombstones, which is at least the cluster's peak size.
    ///
    /// If a dead member were forgotten too early, a peer that has not yet detected the failure
    /// would reintroduce it through anti-entropy. See the `power-failure` scenario.
    pub(crate) fn max_tombstones(&self) -> usize {
        MIN_TOMBSTONES.max(self.peak + 1)
    }

    /// Returns the next tombstone to evict. Members that have left are evicted before members that
    /// are down, oldest first.
    ///
    /// Down members are kept longer because this node still tries to reconnect to them. The newest
    /// tombstone is always evicted last, because this node may still be handling that member's
    /// datagram.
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
