//! Local health: detects when this node is itself at fault. Based on Lifeguard (Dadgar, Phillips
//! and Currey, 2018).
//!
//! Three conditions affect the failure detector:
//!
//! - *Stopped*: a timer fired far too late. The pause does not count towards any timeout.
//! - *Deaf*: no datagram arrived for 2.5 probe periods. Suspicion timeouts restart when traffic
//!   resumes, and a member that has not responded is marked down without a broadcast.
//! - *Late*: two of the last three answers were slow. Suspicions are extended by that delay, and a
//!   failed probe triggers no extra probes.

use std::time::Duration;

use crate::types::NameHash;
use crate::{Detector, Instant, MAX_DATAGRAM_AGE};

/// An instant on a clock that does not advance while this process is paused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct RunTime(Instant);

#[cfg(test)]
impl RunTime {
    pub(crate) const ZERO: Self = Self(Instant::from_nanos(0));

    pub(crate) fn before(self, duration: Duration) -> Self {
        Self(self.0.before(duration))
    }
}

impl std::ops::Add<Duration> for RunTime {
    type Output = Self;

    fn add(self, duration: Duration) -> Self {
        Self(self.0 + duration)
    }
}

impl std::ops::Sub for RunTime {
    type Output = Duration;

    /// Returns the time elapsed since `earlier`, saturating at zero.
    fn sub(self, earlier: Self) -> Duration {
        self.0 - earlier.0
    }
}

/// Tracks local pauses, silence and delays, which make this node's probe results unreliable.
#[derive(Debug)]
pub(crate) struct LocalHealth {
    probe_period: Duration,
    /// The total time that this process has spent paused.
    stopped_for: Duration,
    /// When the last valid datagram arrived.
    last_heard: Instant,
    last_sender: Option<NameHash>,
    /// When the driver last passed a datagram that had waited during a pause.
    last_stale: Option<Instant>,
    /// When datagrams last resumed after a silence of at least `isolation_timeout`.
    hears_since: Option<RunTime>,
    /// When a member last answered a probe of any kind.
    last_answer: Option<RunTime>,
    /// The response times of the last three probes, measured from their first transmission.
    delays: [Duration; 3],
}

impl LocalHealth {
    pub(super) const fn new(settings: &Detector, now: Instant) -> Self {
        Self {
            probe_period: settings.probe_period,
            stopped_for: Duration::ZERO,
            last_heard: now,
            last_sender: None,
            last_stale: None,
            hears_since: None,
            last_answer: None,
            delays: [Duration::ZERO; 3],
        }
    }

    /// Adds `stop` to the total time that this process has spent paused.
    pub(crate) fn note_stop(&mut self, stop: Duration) {
        self.stopped_for += stop;
    }

    /// Records the arrival of a valid datagram.
    pub(crate) fn note_datagram(&mut self, from: NameHash, now: Instant) {
        // Silence before the first datagram is not an outage, because no peer was sending yet.
        if self.last_sender.is_some() && self.is_deaf(now) {
            self.hears_since = Some(self.run_time(now));
        }
        self.last_heard = now;
        self.last_sender = Some(from);
    }

    /// Records a stale datagram. Returns whether it is the first one after its pause.
    pub(crate) fn note_stale_datagram(&mut self, now: Instant) -> bool {
        self.last_stale.replace(now).is_none_or(|last| now - last > MAX_DATAGRAM_AGE)
    }

    /// Records that a member answered one of this node's probes.
    pub(crate) fn note_answer(&mut self, now: Instant) {
        self.last_answer = Some(self.run_time(now));
    }

    /// Records a probe's response time.
    pub(crate) const fn note_delay(&mut self, delay: Duration) {
        self.delays = [self.delays[1], self.delays[2], delay];
    }

    /// Converts `now` to run time, by subtracting the time spent paused.
    pub(crate) fn run_time(&self, now: Instant) -> RunTime {
        RunTime(Instant::default() + (now - (Instant::default() + self.stopped_for)))
    }

    /// Converts a run time back to an `Instant`, assuming no further pauses.
    pub(crate) fn instant_of(&self, time: RunTime) -> Instant {
        time.0 + self.stopped_for
    }

    /// Returns how long a silence must last before this node suspects that it is isolated.
    pub(crate) fn isolation_timeout(&self) -> Duration {
        self.probe_period * 5 / 2
    }

    pub(crate) fn is_deaf(&self, now: Instant) -> bool {
        now - self.last_heard >= self.isolation_timeout()
    }

    /// Returns the latest time at which `is_deaf` was true, if ever.
    pub(crate) fn last_deaf(&self, now: Instant) -> Option<RunTime> {
        if self.is_deaf(now) { Some(self.run_time(now)) } else { self.hears_since }
    }

    /// Returns whether `is_deaf` was true at any time in the last `period` of run time.
    pub(crate) fn was_deaf_within(&self, period: Duration, now: Instant) -> bool {
        self.last_deaf(now).is_some_and(|deaf| self.run_time(now) - deaf < period)
    }

    /// Estimates this node's receive lag, as the median of the last three probe response times.
    pub(crate) fn lateness(&self) -> Duration {
        let mut delays = self.delays;
        delays.sort_unstable();
        delays[1]
    }

    /// Returns the shortest of the last three probe response times.
    pub(crate) fn shortest_delay(&self) -> Duration {
        self.delays.into_iter().min().unwrap_or_default()
    }

    /// Returns the longest of the last three probe response times.
    pub(crate) fn longest_delay(&self) -> Duration {
        self.delays.into_iter().max().unwrap_or_default()
    }

    /// Returns the time since any member last answered a probe, or `None` if none ever has.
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
    fn lateness_is_the_median_of_the_last_three_delays() {
        let mut health = healthy();
        for (delay, lateness) in [(1, 0), (900, 1), (2, 2), (700, 700), (800, 700), (1, 700)] {
            health.note_delay(ms(delay));
            assert_eq!(health.lateness(), ms(lateness), "after {delay}");
        }
    }

    #[test]
    fn pauses_do_not_count_as_run_time() {
        let mut health = healthy();
        let deadline = health.run_time(at(1_000)) + ms(2_000);
        health.note_stop(ms(5_000));
        assert_eq!(deadline - health.run_time(at(6_500)), ms(1_500));
        assert_eq!(health.instant_of(deadline), at(8_000));
    }

    #[test]
    fn deafness_ends_with_the_next_datagram() {
        let mut health = healthy();
        health.note_datagram(NameHash::default(), at(0));
        assert!(!health.is_deaf(at(2_499)) && health.is_deaf(at(2_500)));
        health.note_datagram(NameHash::default(), at(4_000));
        assert_eq!(health.last_deaf(at(4_999)), Some(health.run_time(at(4_000))));
        assert!(health.was_deaf_within(Duration::from_secs(1), at(4_999)));
        assert!(!health.was_deaf_within(Duration::from_secs(1), at(5_000)));
    }
}
