//! The events that a node reports to the application, and the per-reader event queue.

use std::collections::VecDeque;
use std::sync::Arc;

use chisme_proto::{Change, Event as NodeEvent, StopReason, Warning};

use super::clock::Clock;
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
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Event {
    /// The current view. Sent as the first event, and after every `Lagged`. No `Up` is sent for the
    /// members in it.
    Snapshot(Arc<Snapshot>),
    /// A member is up. The event includes its tags and services, unless they are
    /// [unknown](Member::is_record_known).
    Up(Member),
    /// A member is suspected. It still counts as up.
    Suspect(Member),
    /// A suspect member is busy: its host's kernel responds, but its process does not. It is likely
    /// to recover, and gets extra time to refute the suspicion.
    Busy(Member),
    /// A member is no longer suspected.
    Recovered(Member),
    /// A member has failed. The event includes its last known tags and services, and
    /// [`down_cause`](Member::down_cause) gives the reason.
    Down(Member),
    /// A member has left the cluster, or a user has removed a member that was down. The event
    /// includes the member's last known tags and services.
    Left(Member),
    /// A member's addresses, tags or services have changed while it was up. The list has at least
    /// one change. The member can be [this node](Member::is_local).
    Updated(Member, Vec<Change>),
    /// A member with services is up, but this node cannot reach it at any of its addresses. Its
    /// instances are in doubt.
    Unreachable(Member),
    /// An unreachable member is directly reachable again.
    Reachable(Member),
    /// A member with services loses many more packets than this node's other peers, so lookups
    /// leave its instances out. The event is repeated when the
    /// [measured loss](Member::loss_percent) has moved by ten percentage points.
    Lossy(Member),
    /// A member is no longer lossy.
    LossEnded(Member),
    /// Members are missing and no peer responds, so this node may be isolated.
    CutOff,
    /// This node is no longer isolated, because a member has responded or no members are missing
    /// any more.
    Reconnected,
    /// Something needs an operator's attention.
    ///
    /// Each kind of lasting condition is reported at most once an hour, and a stalled runtime once
    /// a minute. No event marks the end: [`Cluster::diagnostics`](crate::Cluster::diagnostics)
    /// lists the current conditions, including those that the node has started with.
    Warning(Warning),
    /// The reader has fallen behind and has lost this many events. A `Snapshot` follows.
    Lagged(u64),
    /// The node has stopped. This is the last event.
    Stopped(StopReason),
}

impl Event {
    /// Returns the member that the event is about, if any.
    pub const fn member(&self) -> Option<&Member> {
        match self {
            Self::Up(member)
            | Self::Suspect(member)
            | Self::Busy(member)
            | Self::Recovered(member)
            | Self::Down(member)
            | Self::Left(member)
            | Self::Updated(member, _)
            | Self::Unreachable(member)
            | Self::Reachable(member)
            | Self::Lossy(member)
            | Self::LossEnded(member) => Some(member),
            Self::Snapshot(_)
            | Self::CutOff
            | Self::Reconnected
            | Self::Warning(_)
            | Self::Lagged(_)
            | Self::Stopped(_) => None,
        }
    }

    pub(crate) fn of(event: NodeEvent, clock: &Clock) -> Self {
        match event {
            NodeEvent::Up(view) => Self::Up(clock.member(view)),
            NodeEvent::Suspect(view) => Self::Suspect(clock.member(view)),
            NodeEvent::Busy(view) => Self::Busy(clock.member(view)),
            NodeEvent::Recovered(view) => Self::Recovered(clock.member(view)),
            NodeEvent::Down(view) => Self::Down(clock.member(view)),
            NodeEvent::Left(view) => Self::Left(clock.member(view)),
            NodeEvent::Updated(view, changes) => Self::Updated(clock.member(view), changes),
            NodeEvent::Unreachable(view) => Self::Unreachable(clock.member(view)),
            NodeEvent::Reachable(view) => Self::Reachable(clock.member(view)),
            NodeEvent::Lossy(view) => Self::Lossy(clock.member(view)),
            NodeEvent::LossEnded(view) => Self::LossEnded(clock.member(view)),
            NodeEvent::CutOff => Self::CutOff,
            NodeEvent::Reconnected => Self::Reconnected,
            NodeEvent::Warning(warning) => Self::Warning(warning),
        }
    }
}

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
