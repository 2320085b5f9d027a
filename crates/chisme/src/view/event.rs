//! The events that a node reports to the application, and the per-reader event queue.

use std::collections::VecDeque;
use std::sync::Arc;

use super::fanout::Queue;
use super::member::Member;
use super::snapshot::Snapshot;

/// The maximum number of queued events per reader. A reader that falls further behind gets
/// `Lagged`.
const MAX_QUEUED_EVENTS: usize = 1_024;

/// The maximum memory used by the records in a reader's queued events, in bytes. Each `Updated`
/// event keeps its own version of a record alive.
const MAX_QUEUED_RECORD_MEMORY: usize = 32 << 20;

/// A membership change, or a condition that needs an operator's attention.
///
/// For one member, `Up` alternates with `Down` or `Left`. `Suspect`, `Busy` and `Recovered` occur
/// only while it is up. `Up` comes after the member was added to the snapshot, `Down` and `Left`
/// after it was removed.
///
/// The enum is non-exhaustive: later releases may add variants, so a `match` needs a wildcard arm.
///
/// ```no_run
/// # async fn run(cluster: chisme::Cluster) {
/// use chisme::{Change, Event};
///
/// let mut events = cluster.events();
/// while let Some(event) = events.next().await {
///     let Event::Updated(member, changes) = event else { continue };
///     for change in changes {
///         if let Change::Tag { key, old, new } = change {
///             println!("{}: {key} was {old:?}, and is {new:?}", member.name);
///         }
///     }
/// }
/// # }
/// ```
pub type Event = chisme_proto::Event<Member, Arc<Snapshot>>;

/// An event queued for delivery to readers.
#[derive(Debug)]
pub(crate) struct Queued {
    pub(crate) event: Event,
    /// The version of the first snapshot that reflects this event.
    pub(crate) version: u64,
    pub(crate) record_memory: usize,
}

/// One reader's pending events.
#[derive(Debug, Default)]
pub(crate) struct EventQueue {
    waiting: VecDeque<Arc<Queued>>,
    record_memory: usize,
    /// The number of events dropped because the queue overflowed. In their place, the reader gets
    /// `Lagged` and a fresh snapshot.
    lost: u64,
}

impl Queue for EventQueue {
    type Item = Arc<Queued>;

    fn push(&mut self, queued: &Arc<Queued>) -> bool {
        self.waiting.push_back(Arc::clone(queued));
        self.record_memory += queued.record_memory;
        let is_full =
            self.waiting.len() > MAX_QUEUED_EVENTS || self.record_memory > MAX_QUEUED_RECORD_MEMORY;
        if is_full || self.lost > 0 {
            *self = Self { lost: self.lost + self.waiting.len() as u64, ..Self::default() };
        }
        true
    }

    fn pop(&mut self) -> Option<Arc<Queued>> {
        if self.lost > 0 {
            let event = Event::Lagged(std::mem::take(&mut self.lost));
            return Some(Arc::new(Queued { event, version: u64::MAX, record_memory: 0 }));
        }
        let queued = self.waiting.pop_front()?;
        self.record_memory -= queued.record_memory;
        Some(queued)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Pushes `count` events of `record_memory` bytes each and returns the first event popped.
    fn first_after(count: usize, record_memory: usize) -> Event {
        let mut queue = EventQueue::default();
        for _ in 0..count {
            queue.push(&Arc::new(Queued { event: Event::CutOff, version: 1, record_memory }));
        }
        queue.pop().expect("an event").event.clone()
    }

    #[test]
    fn reader_that_keeps_up_does_not_lag() {
        let mut queue = EventQueue::default();
        let queued = Arc::new(Queued { event: Event::CutOff, version: 1, record_memory: 1 << 20 });
        for _ in 0..2 * MAX_QUEUED_EVENTS {
            queue.push(&queued);
            assert_eq!(queue.pop().expect("an event").event, Event::CutOff);
        }
    }

    #[test]
    fn reader_lags_beyond_either_limit() {
        assert_eq!(first_after(1_024, 0), Event::CutOff);
        assert_eq!(first_after(1_025, 0), Event::Lagged(1_025));
        assert_eq!(first_after(32, 1 << 20), Event::CutOff);
        assert_eq!(first_after(33, 1 << 20), Event::Lagged(33));
    }
}
