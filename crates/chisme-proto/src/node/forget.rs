//! Forgets members that are down or have left: after `forget_after`, or when there are too many
//! tombstones.

use super::Node;
use crate::types::Id;

impl Node {
    /// Evicts tombstones until their number is within the limit.
    pub(super) fn forget_tombstones(&mut self) {
        while self.members.tombstones() > self.members.max_tombstones() {
            let Some(id) = self.members.tombstone_to_forget() else { return };
            self.remove_tombstone(id);
        }
    }

    /// Removes tombstones older than `forget_after`.
    pub(super) fn forget_old_tombstones(&mut self) {
        let mut old = Vec::new();
        for entry in self.members.gone() {
            let age = self.now.saturating_since(entry.since);
            if age >= self.config.forget_after {
                old.push(entry.id());
            }
        }
        for id in old {
            self.remove_tombstone(id);
        }
    }

    fn remove_tombstone(&mut self, id: Id) {
        let Some(entry) = self.members.get(&id) else { return };
        let hash = entry.hash();
        self.members.remove(id.index);
        self.components.verifier.forget(id.index);
        self.components.address_tests.end(id.index);
        self.components.security.windows.forget(hash);
        self.counters.tombstones_forgotten += 1;
    }
}
