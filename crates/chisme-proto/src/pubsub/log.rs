//! Keeps the last messages, to deliver them in order and to answer members that lack them.

use std::collections::{BTreeMap, VecDeque};
use std::ops::RangeInclusive;
use std::time::Duration;

use crate::wire::{ContentId, Origin};
use crate::{Instant, Usage};

/// How long messages are kept, and how many bytes of them.
const MESSAGE_RETENTION: Duration = Duration::from_secs(60);
const MAX_LOG_BYTES: usize = 1024 * 1024;

/// What each message takes besides its bytes.
const MESSAGE_OVERHEAD: usize = 64;

#[derive(Debug, Default)]
pub(super) struct Log {
    messages: BTreeMap<ContentId, Box<[u8]>>,
    /// When each message arrived, the oldest first.
    arrivals: VecDeque<(Instant, ContentId)>,
    bytes: usize,
}

impl Log {
    pub(super) const fn usage(&self) -> Usage {
        Usage::new("message_bytes", self.bytes, MAX_LOG_BYTES)
    }

    /// Adds a message that is not in the log, and drops those beyond the limits.
    pub(super) fn add(&mut self, id: ContentId, bytes: Box<[u8]>, now: Instant) {
        self.bytes += bytes.len() + MESSAGE_OVERHEAD;
        self.arrivals.push_back((now, id));
        self.messages.insert(id, bytes);
        while let Some(&(arrived, oldest)) = self.arrivals.front() {
            if now - arrived < MESSAGE_RETENTION && self.bytes <= MAX_LOG_BYTES {
                break;
            }
            self.arrivals.pop_front();
            self.remove(&oldest);
        }
    }

    pub(super) fn remove_all_of(&mut self, origin: Origin) {
        if self.first_of(origin, 0..=u64::MAX).is_none() {
            return;
        }
        for (arrived, id) in std::mem::take(&mut self.arrivals) {
            if id.origin == origin {
                self.remove(&id);
            } else {
                self.arrivals.push_back((arrived, id));
            }
        }
    }

    fn remove(&mut self, id: &ContentId) {
        if let Some(bytes) = self.messages.remove(id) {
            self.bytes -= bytes.len() + MESSAGE_OVERHEAD;
        }
    }

    pub(super) fn get(&self, id: &ContentId) -> Option<&[u8]> {
        self.messages.get(id).map(|bytes| &**bytes)
    }

    /// Returns the lowest of these numbers whose message is in the log.
    pub(super) fn first_of(&self, origin: Origin, numbers: RangeInclusive<u64>) -> Option<u64> {
        let first = ContentId::message(origin, *numbers.start());
        let last = ContentId::message(origin, *numbers.end());
        self.messages.range(first..=last).next().map(|(id, _)| id.number)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Session;
    use crate::types::NameHash;

    fn origin() -> Origin {
        Origin { hash: NameHash::default(), session: Session::from_u64(7) }
    }

    fn add(log: &mut Log, number: u64, len: usize, millis: u64) {
        let now = Instant::default() + Duration::from_millis(millis);
        log.add(ContentId::message(origin(), number), vec![0; len].into(), now);
    }

    #[test]
    fn new_message_displaces_those_older_than_a_minute() {
        let mut log = Log::default();
        for (number, millis) in [(2, 0), (3, 1), (6, 60_000)] {
            add(&mut log, number, 10, millis);
        }
        assert_eq!(log.first_of(origin(), 1..=8), Some(3));
        assert_eq!(log.first_of(origin(), 4..=5), None);
    }

    #[test]
    fn log_has_a_limit_of_bytes() {
        let mut log = Log::default();
        for number in 1..=2_000 {
            add(&mut log, number, 1_024 - MESSAGE_OVERHEAD, number);
        }
        assert_eq!(log.first_of(origin(), 1..=2_000), Some(2_000 - 1_023));
    }
}
