//! Stores recent messages, deltas and record versions, so that they can be applied in order and
//! served to members that missed them.

use std::collections::{BTreeMap, VecDeque};
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

use crate::wire::{ContentId, Origin};
use crate::{Instant, Usage};

/// How long entries are kept. Older entries are evicted on the next insertion.
///
/// Readers must get their messages after a partition of up to 60 s, and the merge that follows may
/// take another 60 s.
const RETENTION: Duration = Duration::from_secs(120);

/// The estimated memory overhead per entry, in bytes.
const ENTRY_OVERHEAD: usize = 64;

/// A log of recent content, limited to `MAX_BYTES`. The oldest entries are evicted first.
#[derive(Debug, Default)]
pub(crate) struct ContentLog<const MAX_BYTES: usize> {
    contents: BTreeMap<ContentId, Arc<[u8]>>,
    /// Each entry's arrival time, oldest first.
    arrivals: VecDeque<(Instant, ContentId)>,
    bytes: usize,
}

impl<const MAX_BYTES: usize> ContentLog<MAX_BYTES> {
    pub(crate) const fn usage(&self, what: &'static str) -> Usage {
        Usage::new(what, self.bytes, MAX_BYTES)
    }

    /// Adds an entry unless it is already present, then evicts entries over the age or size limit.
    pub(crate) fn add(&mut self, id: ContentId, bytes: Arc<[u8]>, now: Instant) {
        if self.contents.contains_key(&id) {
            return;
        }
        self.bytes += bytes.len() + ENTRY_OVERHEAD;
        self.arrivals.push_back((now, id));
        self.contents.insert(id, bytes);
        while let Some(&(arrived, oldest)) = self.arrivals.front() {
            if now - arrived < RETENTION && self.bytes <= MAX_BYTES {
                break;
            }
            self.arrivals.pop_front();
            self.remove(&oldest);
        }
    }

    pub(crate) fn remove_messages_of(&mut self, origin: Origin) {
        if self.first_message_of(origin, 0..=u64::MAX).is_none() {
            return;
        }
        for (arrived, id) in std::mem::take(&mut self.arrivals) {
            if id == ContentId::message(origin, id.number) {
                self.remove(&id);
            } else {
                self.arrivals.push_back((arrived, id));
            }
        }
    }

    fn remove(&mut self, id: &ContentId) {
        if let Some(bytes) = self.contents.remove(id) {
            self.bytes -= bytes.len() + ENTRY_OVERHEAD;
        }
    }

    pub(crate) fn get(&self, id: &ContentId) -> Option<&[u8]> {
        self.contents.get(id).map(|bytes| &**bytes)
    }

    /// Returns the lowest sequence number in `numbers` for which the log has a message from
    /// `origin`.
    pub(crate) fn first_message_of(
        &self,
        origin: Origin,
        numbers: RangeInclusive<u64>,
    ) -> Option<u64> {
        let first = ContentId::message(origin, *numbers.start());
        let last = ContentId::message(origin, *numbers.end());
        self.contents.range(first..=last).next().map(|(id, _)| id.number)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Session;
    use crate::types::NameHash;

    type Log = ContentLog<{ 1024 * 1024 }>;

    fn origin() -> Origin {
        Origin { hash: NameHash::default(), session: Session::from_u64(7) }
    }

    fn add(log: &mut Log, number: u64, len: usize, millis: u64) {
        let now = Instant::default() + Duration::from_millis(millis);
        log.add(ContentId::message(origin(), number), vec![0; len].into(), now);
    }

    #[test]
    fn insertion_evicts_entries_older_than_two_minutes() {
        let mut log = Log::default();
        for (number, millis) in [(2, 0), (3, 1), (6, 120_000)] {
            add(&mut log, number, 10, millis);
        }
        assert_eq!(log.first_message_of(origin(), 1..=8), Some(3));
        assert_eq!(log.first_message_of(origin(), 4..=5), None);
    }

    #[test]
    fn oldest_entries_are_evicted_at_the_size_limit() {
        let mut log = Log::default();
        for number in 1..=2_000 {
            add(&mut log, number, 1_024 - ENTRY_OVERHEAD, number);
        }
        assert_eq!(log.first_message_of(origin(), 1..=2_000), Some(2_000 - 1_023));
    }
}
