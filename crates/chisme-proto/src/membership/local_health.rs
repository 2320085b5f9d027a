//! Local health: whether a fault is on this node's side (after Lifeguard: Dadgar, Phillips, Currey 2018).
//!
//! | input | evidence | effect on the failure detector |
//! |---|---|---|
//! | stopped | a timer fired much too late | the stop counts towards no timeout |
//! | deaf | no datagram for 2.5 probe periods | a suspicion starts again when the node hears somebody, and what has waited brings no member back |
//! | late | two of the last three answers were slow | a suspicion lasts longer by that delay, and a failed probe starts no others |

use std::time::Duration;

use crate::types::NameHash;
use crate::{Detector, Instant};

/// A moment on a clock that stands still while this process is stopped.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct RunTime(Instant);

impl std::ops::Add<Duration> for RunTime {
    type Output = Self;

    fn add(self, duration: Duration) -> Self {
        Self(self.0 + duration)
    }
}

impl std::ops::Sub for RunTime {
    type Output = Duration;

    /// Returns zero if `earlier` is later.
    fn sub(self, earlier: Self) -> Duration {
        self.0 - earlier.0
    }
}

/// What this node knows of its own ability to judge others.
#[derive(Debug)]
pub(crate) struct LocalHealth {
    probe_period: Duration,
    /// For how long this process has been stopped in all.
    stopped_for: Duration,
    /// When the last valid datagram arrived, and from whom.
    last_heard: Instant,
    last_sender: Option<NameHash>,
    /// When this node last stopped being deaf.
    hears_since: Option<RunTime>,
    /// When a member last answered a probe of any kind.
    last_answer: Option<RunTime>,
    /// From the first copy of a probe to its first answer, for the last three probes.
    delays: [Duration; 3],
}

impl LocalHealth {
    pub(super) const fn new(settings: &Detector, now: Instant) -> Self {
        Self {
            probe_period: settings.probe_period,
            stopped_for: Duration::ZERO,
            last_heard: now,
            last_sender: None,
            hears_since: None,
            last_answer: None,
            delays: [Duration::ZERO; 3],
        }
    }

    /// This process was stopped for this time.
    pub(crate) fn note_stop(&mut self, stop: Duration) {
        self.stopped_for += stop;
    }

    /// A valid datagram has arrived.
    pub(crate) fn note_datagram(&mut self, from: NameHash, now: Instant) {
        if self.is_deaf(now) {
            self.hears_since = Some(self.run_time(now));
        }
        self.last_heard = now;
        self.last_sender = Some(from);
    }

    /// A member has answered a probe of this node.
    pub(crate) fn note_answer(&mut self, now: Instant) {
        self.last_answer = Some(self.run_time(now));
    }

    /// The first answer to a probe came after this time.
    pub(crate) const fn note_delay(&mut self, delay: Duration) {
        self.delays = [self.delays[1], self.delays[2], delay];
    }

    /// Returns the present moment without the stops of this process.
    pub(crate) fn run_time(&self, now: Instant) -> RunTime {
        RunTime(Instant::default() + (now - (Instant::default() + self.stopped_for)))
    }

    /// Returns when a moment comes, unless this process is stopped again.
    pub(crate) fn instant_of(&self, time: RunTime) -> Instant {
        time.0 + self.stopped_for
    }

    /// Returns after which silence a node may be the one that is cut off.
    pub(crate) fn isolation_timeout(&self) -> Duration {
        self.probe_period * 5 / 2
    }

    pub(crate) fn is_deaf(&self, now: Instant) -> bool {
        now - self.last_heard >= self.isolation_timeout()
    }

    /// Returns the last moment at which this node was deaf.
    pub(crate) fn last_deaf(&self, now: Instant) -> Option<RunTime> {
        if self.is_deaf(now) { Some(self.run_time(now)) } else { self.hears_since }
    }

    /// Returns whether this node was deaf a moment ago, so that the datagrams that it reads may have waited in a buffer.
    pub(crate) fn is_catching_up(&self, now: Instant) -> bool {
        self.hears_since.is_some_and(|since| self.run_time(now) - since < self.probe_period)
    }

    /// Returns how late answers reach this node: the median of the last three delays.
    pub(crate) fn lateness(&self) -> Duration {
        let mut delays = self.delays;
        delays.sort_unstable();
        delays[1]
    }

    /// Returns the longest of the last three delays.
    pub(crate) fn longest_delay(&self) -> Duration {
        self.delays.into_iter().max().unwrap_or_default()
    }

    /// Returns for how long no member has answered a probe. None if no member ever has.
    pub(crate) fn unanswered_for(&self, now: Instant) -> Option<Duration> {
        Some(self.run_time(now) - self.last_answer?)
    }

    pub(crate) const fn last_heard(&self) -> Instant {
        self.last_heard
    }

    pub(crate) const fn last_sender(&self) -> Option<NameHash> {
        self.last_sender
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn ms(n: u64) -> Duration {
        Duration::from_millis(n)
    }

    fn at(millis: u64) -> Instant {
        Instant::default() + ms(millis)
    }

    fn healthy() -> LocalHealth {
        LocalHealth::new(&Detector::default(), at(0))
    }

    #[test]
    fn two_of_three_slow_answers_make_a_node_late() {
        let mut health = healthy();
        for (delay, lateness) in [(1, 0), (900, 1), (2, 2), (700, 700), (800, 700), (1, 700)] {
            health.note_delay(ms(delay));
            assert_eq!(health.lateness(), ms(lateness), "after {delay}");
        }
    }

    #[test]
    fn stops_do_not_count_as_run_time() {
        let mut health = healthy();
        let deadline = health.run_time(at(1_000)) + ms(2_000);
        health.note_stop(ms(5_000));
        assert_eq!(deadline - health.run_time(at(6_500)), ms(1_500));
        assert_eq!(health.instant_of(deadline), at(8_000));
    }

    #[test]
    fn deafness_ends_with_the_next_datagram() {
        let mut health = healthy();
        assert!(!health.is_deaf(at(2_499)) && health.is_deaf(at(2_500)));
        health.note_datagram(NameHash::default(), at(4_000));
        assert_eq!(health.last_deaf(at(4_999)), Some(health.run_time(at(4_000))));
        assert!(health.is_catching_up(at(4_999)) && !health.is_catching_up(at(5_000)));
    }
}
