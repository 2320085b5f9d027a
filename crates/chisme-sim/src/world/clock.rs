//! A machine's clocks, derived from true simulation time.
//!
//! The monotonic clock drives the node's timers and never goes backwards. The wall clock is used to
//! generate sessions, and can jump in either direction.

use std::time::Duration;

use chisme_proto::Instant;

use crate::conditions::DRIFT;

const MILLION: i128 = 1_000_000;

/// A machine's monotonic and wall clocks. Both drift at the same rate.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Clock {
    /// The simulation time at which the drift last changed. `shown` is this clock's reading at that
    /// moment.
    since: Instant,
    shown: Instant,
    /// The drift relative to simulation time, in parts per million.
    drift_ppm: i64,
    /// How far the wall clock is ahead of the monotonic clock, in nanoseconds.
    wall_ahead: i64,
}

impl Clock {
    /// Converts simulation time to this clock's local time.
    pub(crate) fn local(&self, now: Instant) -> Instant {
        if self.drift_ppm == 0 && self.since == self.shown {
            return now;
        }
        let passed = now.saturating_since(self.since);
        let gained = passed.as_nanos() as i128 * (MILLION + i128::from(self.drift_ppm)) / MILLION;
        self.shown + nanos(gained)
    }

    /// Returns the earliest simulation time at which this clock reads `local` or later.
    pub(crate) fn when(&self, local: Instant) -> Instant {
        if self.drift_ppm == 0 && self.since == self.shown {
            return local;
        }
        let wait = local.saturating_since(self.shown);
        let rate = MILLION + i128::from(self.drift_ppm);
        let needed = (wait.as_nanos() as i128 * MILLION + rate - 1) / rate;
        self.since + nanos(needed)
    }

    /// Returns the Unix time in milliseconds. `epoch` is the Unix time at the start of the
    /// simulation.
    pub(crate) fn unix_millis(&self, now: Instant, epoch: i64) -> i64 {
        let local = i64::try_from(self.local(now).as_nanos()).unwrap_or(i64::MAX);
        epoch.saturating_add(local.saturating_add(self.wall_ahead) / 1_000_000)
    }

    /// Sets the drift to `ppm` parts per million, starting at `now`. The value is clamped to
    /// [`DRIFT`].
    pub(crate) fn drift(&mut self, now: Instant, ppm: i64) {
        self.shown = self.local(now);
        self.since = now;
        self.drift_ppm = ppm.clamp(*DRIFT.start(), *DRIFT.end());
    }

    /// Steps the wall clock by `seconds`, which may be negative.
    pub(crate) const fn step(&mut self, seconds: i64) {
        self.wall_ahead = self.wall_ahead.saturating_add(seconds.saturating_mul(1_000_000_000));
    }
}

fn nanos(nanos: i128) -> Duration {
    Duration::from_nanos(u64::try_from(nanos).unwrap_or(u64::MAX))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::secs;

    const fn at(s: u64) -> Instant {
        Instant::from_nanos(s * 1_000_000_000)
    }

    #[test]
    fn drifting_clock_converts_both_ways() {
        let mut clock = Clock::default();
        assert_eq!(clock.local(at(100)), at(100));
        clock.drift(at(100), 100_000);
        assert_eq!(clock.local(at(110)), at(111));
        clock.drift(at(110), -100_000);
        assert_eq!(clock.local(at(120)), at(120));
        for wait in [1, 7, 1_000_000_007_u64] {
            let local = clock.local(at(130)) + Duration::from_nanos(wait);
            let when = clock.when(local);
            assert!(clock.local(when) >= local);
            assert!(clock.local(Instant::from_nanos(when.as_nanos() - 1)) < local);
        }
    }

    #[test]
    fn step_moves_only_the_wall_clock() {
        let mut clock = Clock::default();
        clock.step(-3_600);
        assert_eq!(clock.local(at(5)), at(5));
        assert_eq!(clock.unix_millis(at(5), 10_000_000), 10_000_000 + 5_000 - 3_600_000);
        assert_eq!(clock.local(at(5)) - at(0), secs(5));
    }
}
