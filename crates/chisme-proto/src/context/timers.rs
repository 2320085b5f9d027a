//! A node's timers. A timer that fires late also reveals that the process has stalled.

use std::time::Duration;

use crate::types::{Index, NameHash};
use crate::wire::Nonce;
use crate::{Instant, RequestId};

/// The shortest process stall that also postpones the timers that spread updates.
///
/// If every stall postponed them, a CPU-starved process would rarely gossip, and members would stay
/// suspect because their refutations would not spread.
pub(crate) const LONG_STALL_THRESHOLD: Duration = Duration::from_secs(3);

/// Identifies a timer by what to do when it fires. Setting a timer again replaces its deadline.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Timer {
    /// Start the next probe period.
    Probe,
    /// Send indirect probes if foca's current probe is still unanswered.
    Relays,
    /// Let foca gossip its queued suspicions and refutations.
    Gossip,
    /// Forward queued updates to this node's neighbours.
    Forward,
    /// Forward queued records, messages and checkpoints to this node's neighbours.
    ForwardItems,
    /// Retransmit a probe, or handle a timeout in the verifier.
    Verifier,
    /// Resolve the seeds.
    Seeds,
    /// Dial more of the seeds that have not been tried yet.
    UntriedSeeds,
    /// Redial a member that has just gone missing.
    Reconnect,
    /// Redial the next missing member in turn.
    ReconnectSweep,
    /// Start an anti-entropy round with a random member.
    AntiEntropy,
    /// Resume sending anti-entropy pages to a member after the rate limit paused the transfer.
    Pages(Index),
    /// Publish the next version of this node's record.
    Record,
    /// Stop waiting for overdue records, and make the members that own them visible to users.
    AwaitedRecords,
    /// Drop the expired records of departed members.
    Retention,
    /// Stop waiting for the last records of members that have left.
    LastRecords,
    /// Remove the tombstones that are too old or too many.
    Tombstones,
    /// Handle the deadline of the readiness state machine.
    Readiness,
    /// Request missing records and messages.
    Fetch,
    /// Retransmit or time out this node's pending publishes.
    Publish,
    /// Announce the sequence number of this node's latest message.
    Checkpoint,
    /// Repair gaps in message sequences, or give up on them. Also repeat the checkpoints of senders
    /// that have departed.
    Gaps,
    /// Announce sequence numbers on behalf of senders that have not done so themselves.
    Unannounced,
    /// Deliver a deferred `Missed` to subscribers.
    Missed,
    /// Retry or time out a dial.
    Dial(Nonce),
    /// Probe the current holder of a conflicting name again, or resolve the conflict.
    Conflict(NameHash),
    /// Retry or time out a user-requested ping.
    Ping(RequestId),
    /// Update which members have a lifeline.
    Lifelines,
    /// Retransmit this node's leave announcement.
    Leave,
    /// Resend a key request to the members that have not reported their keys.
    KeyChanges,
    /// Test which of a member's addresses are reachable.
    AddressTests,
    /// Send the next pings to a member that may be lossy, or judge their answers.
    LossCounts,
    /// Request votes for a candidacy, or expire its lease.
    Leases,
}

/// A pending timer.
#[derive(Clone, Copy, Debug)]
struct SetTimer {
    timer: Timer,
    at: Instant,
    /// A sequence number, so that timers with equal deadlines fire in the order they were set.
    number: u64,
}

impl Timer {
    /// Returns whether a leaving node ignores the timer. Such a node detects no failures, looks for
    /// no members, and publishes no further record.
    pub(crate) const fn ends_with_leave(self) -> bool {
        matches!(
            self,
            Self::Probe
                | Self::Relays
                | Self::Gossip
                | Self::Verifier
                | Self::AddressTests
                | Self::LossCounts
                | Self::Lifelines
                | Self::AntiEntropy
                | Self::UntriedSeeds
                | Self::Reconnect
                | Self::ReconnectSweep
                | Self::Record
        )
    }

    /// Returns whether the timer only spreads updates and is thus safe to fire right after a
    /// stall. Other timers may treat a missing reply as a failure.
    const fn only_spreads_updates(self) -> bool {
        matches!(self, Self::Gossip | Self::Forward | Self::ForwardItems | Self::AntiEntropy)
    }
}

/// A node's pending timers. An idle node has only a handful, so a linear scan is fastest.
#[derive(Debug, Default)]
pub(crate) struct Timers {
    set: Vec<SetTimer>,
    /// The last sequence number assigned to a timer.
    count: u64,
    /// When the node last received an input.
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

    /// Sets a timer, unless it already has an earlier deadline.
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

    /// Removes and returns the earliest timer, if it is due.
    pub(crate) fn pop_due(&mut self, now: Instant) -> Option<Timer> {
        let all = self.set.iter().enumerate();
        let (index, first) = all.min_by_key(|(_, known)| (known.at, known.number))?;
        if first.at > now {
            return None;
        }
        Some(self.set.swap_remove(index).timer)
    }

    /// Checks for a process stall. If there was one, postpones the timers by the stall's duration
    /// and returns that duration.
    ///
    /// The process has stalled if `now` is more than `tolerance` past both the earliest deadline
    /// and the last input. Timers that only spread updates are not postponed by a stall shorter
    /// than [`LONG_STALL_THRESHOLD`].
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
                // Reset an overdue deadline to `now` so that this stall is not counted twice.
                timer.at = timer.at.max(now);
            }
        }
        Some(late)
    }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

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
        assert_matches!(timers.pop_due(at(5_000)), Some(Timer::Reconnect));
        assert!(timers.pop_due(at(5_499)).is_none());
        assert_matches!(timers.pop_due(at(5_500)), Some(Timer::Ping(RequestId(2))));
    }

    #[test]
    fn short_stalls_do_not_delay_updates() {
        let mut timers = Timers::default();
        timers.set(Timer::Verifier, at(1_000));
        timers.set(Timer::Gossip, at(1_200));
        assert_eq!(timers.shift_if_late(at(2_000), TOLERANCE), Some(Duration::from_secs(1)));
        assert_matches!(timers.pop_due(at(2_000)), Some(Timer::Verifier));
        assert_matches!(timers.pop_due(at(2_000)), Some(Timer::Gossip));
        timers.set(Timer::Verifier, at(3_000));
        timers.set(Timer::Gossip, at(3_200));
        assert_eq!(timers.shift_if_late(at(6_000), TOLERANCE), Some(Duration::from_secs(3)));
        assert_matches!(timers.pop_due(at(6_000)), Some(Timer::Verifier));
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
        assert_matches!(timers.pop_due(at(10)), Some(Timer::Ping(_)));
        assert_matches!(timers.pop_due(at(10)), Some(Timer::Gossip));
        assert_matches!(timers.pop_due(at(10)), Some(Timer::Ping(RequestId(2))));
        assert_matches!(timers.pop_due(at(10)), Some(Timer::AntiEntropy));
        assert!(timers.pop_due(at(10)).is_none() && timers.next().is_none());
    }
}
