//! Tracks members that are hidden from users until their records arrive or time out.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::types::Index;
use crate::{Instant, MemberView};

/// How long to wait for a member's record. The timeout restarts whenever any awaited record
/// arrives, because downloading all records of a large cluster can take longer.
pub(crate) const RECORD_TIMEOUT: Duration = Duration::from_secs(10);

/// The hard limit on waiting for a member's record, regardless of progress.
const MAX_RECORD_WAIT: Duration = Duration::from_secs(60);

#[derive(Debug, Default)]
pub(super) struct Awaited {
    waits: BTreeMap<Index, Wait>,
    /// When the last awaited record arrived.
    pub(super) last_arrival: Instant,
    /// The memory used by the records in all `view_before` fields, in bytes.
    memory: usize,
}

#[derive(Debug)]
struct Wait {
    since: Instant,
    /// The view of the departed member that last had this name. Users see this view until the wait
    /// ends.
    view_before: Option<Box<MemberView>>,
}

impl Wait {
    fn memory(&self) -> usize {
        match &self.view_before {
            Some(view) if !view.record.is_empty() => view.record.memory_size(),
            _ => 0,
        }
    }
}

impl Awaited {
    pub(super) fn insert(&mut self, index: Index, view_before: Option<MemberView>, now: Instant) {
        let wait = Wait { since: now, view_before: view_before.map(Box::new) };
        self.remove(index);
        self.memory += wait.memory();
        self.waits.insert(index, wait);
    }

    /// Stops waiting for a member's record. Returns `false` if it was not awaited.
    pub(super) fn remove(&mut self, index: Index) -> bool {
        let Some(wait) = self.waits.remove(&index) else { return false };
        self.memory -= wait.memory();
        true
    }

    pub(super) const fn memory(&self) -> usize {
        self.memory
    }

    pub(super) fn view_before(&self, index: Index) -> Option<MemberView> {
        self.waits.get(&index)?.view_before.as_deref().cloned()
    }

    /// Returns each awaited member with the time at which its wait expires.
    pub(super) fn deadlines(&self) -> impl Iterator<Item = (Index, Instant)> {
        self.waits.iter().map(|(index, wait)| {
            let without_progress = wait.since.max(self.last_arrival) + RECORD_TIMEOUT;
            (*index, without_progress.min(wait.since + MAX_RECORD_WAIT))
        })
    }

    /// Returns whether any pending wait began at or before `time`.
    pub(super) fn has_wait_since(&self, time: Instant) -> bool {
        self.waits.values().any(|wait| wait.since <= time)
    }
}
