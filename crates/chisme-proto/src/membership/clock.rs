//! The time of day of this node, and the check for sessions that come from a broken clock.

use crate::{Instant, Session};

/// A session this far ahead comes from a broken clock.
const TEN_YEARS_MILLIS: u64 = 10 * 365 * 24 * 3600 * 1000;
/// The first of January 2025. An earlier clock was never set.
const YEAR_2025_MILLIS: u64 = 1_735_689_600_000;

/// The time of day.
#[derive(Debug)]
pub(crate) struct Clock {
    /// The time of day when this node started, by the clock of that time, in Unix milliseconds.
    pub(crate) started: u64,
    unix_millis: u64,
    set_at: Instant,
}

impl Clock {
    pub(super) const fn new(unix_millis: u64, now: Instant) -> Self {
        Self { started: unix_millis, unix_millis, set_at: now }
    }

    /// Sets the time of day: the clock was changed, or the machine was suspended.
    pub(crate) const fn set(&mut self, unix_millis: u64, now: Instant) {
        self.unix_millis = unix_millis;
        self.set_at = now;
    }

    pub(crate) fn unix_millis(&self, now: Instant) -> u64 {
        let passed = u64::try_from((now - self.set_at).as_millis()).unwrap_or(u64::MAX);
        self.unix_millis.saturating_add(passed)
    }

    /// Returns whether a session is more than ten years ahead of this node's clock. If all clocks were wrong at the
    /// start and are corrected later, the members must not lose each other.
    pub(crate) fn is_too_far_ahead(&self, session: Session, now: Instant) -> bool {
        let today = self.unix_millis(now).max(self.started);
        session.unix_millis() > today.max(YEAR_2025_MILLIS).saturating_add(TEN_YEARS_MILLIS)
    }
}
