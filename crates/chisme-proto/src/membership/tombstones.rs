//! Tombstones: the members that are down or have left, and which of them to forget first.

use std::time::Duration;

use rand::rngs::ChaCha8Rng;
use rand::seq::IndexedRandom;

use super::{Entry, Members};
use crate::types::Id;
use crate::{Instant, MemberState};

/// The number of tombstones that the table may hold however small the cluster is.
const MIN_TOMBSTONES: usize = 256;

/// How long each departure is remembered, however many older tombstones there are. Otherwise, a
/// peer that has not heard of the departure yet would bring the member back.
pub(crate) const MIN_TOMBSTONE_AGE: Duration = Duration::from_secs(60);

/// The room for tombstones younger than [`MIN_TOMBSTONE_AGE`], in addition to one for each member
/// at the cluster's peak size.
const MAX_YOUNG_TOMBSTONES: usize = 1_024;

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

    /// Returns the maximum number of tombstones of any age.
    pub(crate) fn max_tombstones(&self) -> usize {
        self.max_old_tombstones() + MAX_YOUNG_TOMBSTONES + self.peak
    }

    /// Returns how many tombstones are kept beyond [`MIN_TOMBSTONE_AGE`]. There is room for the
    /// far side of any partition.
    fn max_old_tombstones(&self) -> usize {
        MIN_TOMBSTONES.max(self.peak + 1)
    }

    /// Returns the tombstones that have reached `forget_after`, or are too many.
    pub(crate) fn expired_tombstones(&self, forget_after: Duration, now: Instant) -> Vec<Id> {
        let mut expired = Vec::new();
        let mut old = Vec::new();
        for entry in self.gone() {
            if now - entry.since >= forget_after {
                expired.push(entry.id());
            } else if now - entry.since >= MIN_TOMBSTONE_AGE {
                old.push(entry);
            }
        }
        old.sort_by_key(|entry| (entry.state() != MemberState::Left, entry.since));
        old.truncate(old.len().saturating_sub(self.max_old_tombstones()));
        expired.extend(old.into_iter().map(Entry::id));
        expired
    }

    /// Returns when the next tombstone reaches [`MIN_TOMBSTONE_AGE`] or `forget_after`.
    pub(crate) fn next_expiry(&self, forget_after: Duration, now: Instant) -> Option<Instant> {
        let deadlines = self.gone().map(|entry| {
            let is_young = now - entry.since < MIN_TOMBSTONE_AGE;
            entry.since + if is_young { MIN_TOMBSTONE_AGE } else { forget_after }
        });
        deadlines.min()
    }

    /// Returns the tombstone to evict from a full table. Members that have left are evicted before
    /// members that are down, oldest first.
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
