//! Keeps the last messages, so that members that lack some can ask for them.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use crate::wire::{MessagePart, MissingRange, Origin};
use crate::{Instant, Usage};

/// How long messages are kept, and how many bytes of them.
pub(super) const MESSAGE_RETENTION: Duration = Duration::from_secs(60);
const MAX_LOG_BYTES: usize = 1024 * 1024;

/// What each message takes besides topic and data.
const MESSAGE_OVERHEAD: usize = 64;

/// The limit of gaps for which a node asks at one time.
const MAX_RANGES: usize = 16;

#[derive(Debug, Default)]
pub(super) struct Log {
    kept: BTreeMap<(Origin, u64), Kept>,
    /// The oldest first.
    order: VecDeque<(Origin, u64)>,
    bytes: usize,
    /// When the last message arrived that had to make room for others.
    dropped: Option<Instant>,
}

#[derive(Debug)]
struct Kept {
    sent: MessagePart,
    arrived: Instant,
}

impl Log {
    pub(super) fn usage(&self) -> Usage {
        Usage::new("message_bytes", self.bytes, MAX_LOG_BYTES)
    }

    pub(super) fn add(&mut self, sent: MessagePart, now: Instant) {
        let key = (sent.origin, sent.number);
        self.bytes += sent.len() + MESSAGE_OVERHEAD;
        self.order.push_back(key);
        self.kept.insert(key, Kept { sent, arrived: now });
        while let Some(arrived) = self.oldest() {
            let is_old = now.saturating_since(arrived) >= MESSAGE_RETENTION;
            if !is_old && self.bytes <= MAX_LOG_BYTES {
                break;
            }
            if !is_old {
                self.dropped = Some(arrived);
            }
            self.drop_oldest();
        }
    }

    /// Drops the messages that are too old.
    pub(super) fn tidy(&mut self, now: Instant) {
        while let Some(arrived) = self.oldest()
            && now.saturating_since(arrived) >= MESSAGE_RETENTION
        {
            self.drop_oldest();
        }
    }

    fn oldest(&self) -> Option<Instant> {
        Some(self.kept[self.order.front()?].arrived)
    }

    fn drop_oldest(&mut self) {
        if let Some(key) = self.order.pop_front()
            && let Some(kept) = self.kept.remove(&key)
        {
            self.bytes -= kept.sent.len() + MESSAGE_OVERHEAD;
        }
    }

    pub(super) fn get(&self, origin: Origin, number: u64) -> Option<&MessagePart> {
        self.kept.get(&(origin, number)).map(|kept| &kept.sent)
    }

    /// Returns the data of a message that begins with this part. None if other parts are missing.
    pub(super) fn whole(&self, first: &MessagePart) -> Option<Vec<u8>> {
        let mut data = first.data.to_vec();
        for number in first.number + 1..=first.last_part() {
            data.extend_from_slice(&self.get(first.origin, number)?.data);
        }
        Some(data)
    }

    /// Returns the messages of a range that are kept.
    pub(super) fn range(&self, range: &MissingRange) -> impl Iterator<Item = &MessagePart> {
        let MissingRange { origin, first, last } = *range;
        self.kept.range((origin, first)..=(origin, last)).map(|(_, kept)| &kept.sent)
    }

    /// Returns the first gaps within a range.
    pub(super) fn missing(&self, range: &MissingRange) -> Vec<MissingRange> {
        let mut missing = Vec::new();
        let mut first = range.first;
        for sent in self.range(range) {
            if sent.number > first {
                missing.push(MissingRange { first, last: sent.number - 1, ..*range });
                if missing.len() == MAX_RANGES {
                    return missing;
                }
            }
            first = sent.number + 1;
        }
        if first <= range.last {
            missing.push(MissingRange { first, ..*range });
        }
        missing
    }

    /// Returns the number of the first message of a range that has arrived within this time. 1 if messages of that time had to
    /// make room for others: a newcomer then hears that some are missing.
    pub(super) fn first_within(
        &self,
        range: &MissingRange,
        time: Duration,
        now: Instant,
    ) -> Option<u64> {
        if self.dropped.is_some_and(|arrived| now.saturating_since(arrived) <= time) {
            return Some(1);
        }
        let MissingRange { origin, first, last } = *range;
        let mut kept = self.kept.range((origin, first)..=(origin, last));
        let (&(_, number), _) =
            kept.find(|(_, kept)| now.saturating_since(kept.arrived) <= time)?;
        Some(number)
    }
}
