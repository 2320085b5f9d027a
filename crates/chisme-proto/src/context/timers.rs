//! The timers of a node, and the detection of a stalled process from a late timer.

use std::time::Duration;

use crate::types::{Index, NameHash};
use crate::wire::Nonce;
use crate::{Instant, RequestId};

/// After a shorter stop, this node still spreads updates in time. Otherwise a process that waits a second for a processor, again and
/// again, would hardly ever do that: members would stay suspect because their refutations do not spread.
pub(crate) const LONG_STALL_THRESHOLD: Duration = Duration::from_secs(3);

/// The reason for a timer. Each has one timer: if it is set again, the earlier moment is void.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Timer {
    /// The next probe period begins.
    Probe,
    /// Relays are asked if the present probe of foca has no answer.
    Relays,
    /// foca gossips the suspicions and refutations that wait.
    Gossip,
    /// Updates are forwarded to the neighbours of this node.
    Forward,
    /// So are records, messages and checkpoints.
    ForwardItems,
    /// A probe is retransmitted, or a state of the verifier ends.
    Verifier,
    /// The seeds are looked up.
    Seeds,
    /// Dial a random missing member.
    Reconnect,
    /// Dial the next missing member on the ring.
    ReconnectSweep,
    /// This node compares what it knows with a random member.
    AntiEntropy,
    /// A member that has reached its limit gets further pages.
    Pages(Index),
    /// The next version of this node's record is published.
    Record,
    /// Users see the members whose records have not arrived in time.
    AwaitedRecords,
    /// The records of departed members are dropped.
    Retention,
    /// A joining node no longer waits for the member list.
    MemberList,
    /// Records and messages are requested.
    Fetch,
    /// Messages of this node are sent again, or time out.
    Publish,
    /// This node announces the number of its last message.
    Checkpoint,
    /// Gaps between messages are filled or given up, and checkpoints of departed senders are repeated.
    Gaps,
    /// Look for message numbers that their senders have not announced.
    Unannounced,
    /// Readers get a `Missed` that had to wait.
    Missed,
    /// This node no longer waits for the peers of its previous process.
    FormerPeers,
    /// An address is dialled again.
    Dial(Nonce),
    /// The holder of a disputed name is asked again.
    Conflict(NameHash),
    /// A `ping` of the embedder is repeated.
    Ping(RequestId),
    /// The lifelines move to the members that are next now.
    Lifelines,
    /// The members are told again that this node leaves.
    Leave,
    /// Members that have not reported their keys are asked again.
    KeyChanges,
    /// The addresses of a member are tested.
    AddressTests,
    /// A candidacy asks for votes, or its grant ends.
    Leases,
}

/// A timer that is set.
#[derive(Clone, Copy, Debug)]
struct SetTimer {
    timer: Timer,
    at: Instant,
    /// How many timers were set before it. That decides between equal moments.
    number: u64,
}

impl Timer {
    /// Returns whether the timer belongs to the failure detector.
    pub(crate) const fn judges_others(self) -> bool {
        matches!(
            self,
            Self::Probe | Self::Relays | Self::Gossip | Self::Verifier | Self::AddressTests
        )
    }

    /// Returns whether the timer only spreads what this node knows. The others may conclude something from silence.
    const fn only_spreads_updates(self) -> bool {
        matches!(self, Self::Gossip | Self::Forward | Self::ForwardItems | Self::AntiEntropy)
    }
}

/// A node at rest has a handful of timers, so a list is the fastest.
#[derive(Debug, Default)]
pub(crate) struct Timers {
    set: Vec<SetTimer>,
    /// How many timers were ever set.
    count: u64,
    /// When the last input came.
    last_input: Instant,
}

impl Timers {
    pub(crate) fn len(&self) -> usize {
        self.set.len()
    }

    pub(crate) fn set(&mut self, timer: Timer, at: Instant) {
        self.count += 1;
        let new = SetTimer { timer, at, number: self.count };
        match self.set.iter_mut().find(|known| known.timer == timer) {
            Some(known) => *known = new,
            None => self.set.push(new),
        }
    }

    /// Sets a timer, unless it is set for an earlier moment.
    pub(crate) fn set_earlier(&mut self, timer: Timer, at: Instant) {
        if self.at(timer).is_none_or(|known| at < known) {
            self.set(timer, at);
        }
    }

    pub(crate) fn clear(&mut self, timer: Timer) {
        self.set.retain(|known| known.timer != timer);
    }

    /// Returns when a timer is due, if it is set.
    pub(crate) fn at(&self, timer: Timer) -> Option<Instant> {
        self.set.iter().find(|known| known.timer == timer).map(|known| known.at)
    }

    pub(crate) fn next(&self) -> Option<Instant> {
        self.set.iter().map(|known| known.at).min()
    }

    /// Takes the first timer that is due.
    pub(crate) fn pop_due(&mut self, now: Instant) -> Option<Timer> {
        let all = self.set.iter().enumerate();
        let (place, first) = all.min_by_key(|(_, known)| (known.at, known.number))?;
        if first.at > now {
            return None;
        }
        Some(self.set.swap_remove(place).timer)
    }

    /// Detects that the process was stopped: this input comes over `tolerance` after both the first
    /// timer and the last input. Then postpones the timers by the delay, and returns the delay.
    ///
    /// Timers that only spread updates stay if the stop was shorter than [`LONG_STALL_THRESHOLD`].
    pub(crate) fn shift_if_late(&mut self, now: Instant, tolerance: Duration) -> Option<Duration> {
        let last_input = std::mem::replace(&mut self.last_input, now);
        let next = self.next()?;
        if now.saturating_since(next.max(last_input)) <= tolerance {
            return None;
        }
        let late = now - next;
        for timer in &mut self.set {
            if late >= LONG_STALL_THRESHOLD || !timer.timer.only_spreads_updates() {
                timer.at = timer.at + late;
            } else {
                // The next stop must not count this one again.
                timer.at = timer.at.max(now);
            }
        }
        Some(late)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TOLERANCE: Duration = Duration::from_millis(500);

    const fn at(ms: u64) -> Instant {
        Instant::from_nanos(ms * 1_000_000)
    }

    #[test]
    fn late_timeout_shifts_all_timers() {
        let mut timers = Timers::default();
        timers.set(Timer::Reconnect, at(1_000));
        timers.set(Timer::Ping(RequestId(2)), at(1_500));
        assert_eq!(timers.shift_if_late(at(1_500), TOLERANCE), None);
        assert_eq!(timers.shift_if_late(at(5_000), TOLERANCE), Some(Duration::from_secs(4)));
        assert!(matches!(timers.pop_due(at(5_000)), Some(Timer::Reconnect)));
        assert!(timers.pop_due(at(5_499)).is_none());
        assert!(matches!(timers.pop_due(at(5_500)), Some(Timer::Ping(RequestId(2)))));
    }

    #[test]
    fn short_stalls_do_not_delay_updates() {
        let mut timers = Timers::default();
        timers.set(Timer::Verifier, at(1_000));
        timers.set(Timer::Gossip, at(1_200));
        assert_eq!(timers.shift_if_late(at(2_000), TOLERANCE), Some(Duration::from_secs(1)));
        assert!(matches!(timers.pop_due(at(2_000)), Some(Timer::Verifier)));
        assert!(matches!(timers.pop_due(at(2_000)), Some(Timer::Gossip)));
        timers.set(Timer::Verifier, at(3_000));
        timers.set(Timer::Gossip, at(3_200));
        assert_eq!(timers.shift_if_late(at(6_000), TOLERANCE), Some(Duration::from_secs(3)));
        assert!(matches!(timers.pop_due(at(6_000)), Some(Timer::Verifier)));
        assert!(timers.pop_due(at(6_000)).is_none());
    }

    #[test]
    fn equal_timers_fire_in_insertion_order() {
        let mut timers = Timers::default();
        timers.set(Timer::AntiEntropy, at(10));
        timers.set(Timer::Ping(RequestId(1)), at(10));
        timers.set(Timer::Gossip, at(10));
        timers.set(Timer::Ping(RequestId(2)), at(10));
        timers.set(Timer::AntiEntropy, at(10));
        timers.set(Timer::Reconnect, at(5));
        assert_eq!(timers.next(), Some(at(5)));
        timers.clear(Timer::Reconnect);
        assert_eq!(timers.next(), Some(at(10)));
        assert!(timers.pop_due(at(9)).is_none());
        assert!(matches!(timers.pop_due(at(10)), Some(Timer::Ping(_))));
        assert!(matches!(timers.pop_due(at(10)), Some(Timer::Gossip)));
        assert!(matches!(timers.pop_due(at(10)), Some(Timer::Ping(RequestId(2)))));
        assert!(matches!(timers.pop_due(at(10)), Some(Timer::AntiEntropy)));
        assert!(timers.pop_due(at(10)).is_none() && timers.next().is_none());
    }
}
