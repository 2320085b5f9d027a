//! This node's wall clock, and the check for sessions created by a broken clock.

use crate::{Instant, Session};

/// A session further than this in the future is assumed to come from a broken clock.
const TEN_YEARS_MILLIS: u64 = 10 * 365 * 24 * 3600 * 1000;
/// 2025-01-01 in Unix milliseconds. A clock that reads earlier is assumed to be unset.
const YEAR_2025_MILLIS: u64 = 1_735_689_600_000;

/// Wall-clock time, extrapolated from the monotonic clock.
#[derive(Debug)]
pub(crate) struct Clock {
    /// The wall-clock time at startup, in Unix milliseconds. Unaffected by later adjustments.
    pub(crate) started: u64,
    unix_millis: u64,
    set_at: Instant,
}

impl Clock {
    pub(super) const fn new(unix_millis: u64, now: Instant) -> Self {
        Self { started: unix_millis, unix_millis, set_at: now }
    }

    /// Resets the wall-clock time, for example after a clock adjustment or a suspend.
    pub(crate) const fn set(&mut self, unix_millis: u64, now: Instant) {
        self.unix_millis = unix_millis;
        self.set_at = now;
    }

    pub(crate) fn unix_millis(&self, now: Instant) -> u64 {
        let passed = u64::try_from((now - self.set_at).as_millis()).unwrap_or(u64::MAX);
        self.unix_millis.saturating_add(passed)
    }

    /// Returns whether a session is more than ten years ahead of this node's clock.
    ///
    /// The reference is never earlier than the start time, so that members that all started with
    /// fast clocks still accept each other once the clocks are corrected.
    pub(crate) fn is_too_far_ahead(&self, session: Session, now: Instant) -> bool {
        let today = self.unix_millis(now).max(self.started);
        session.unix_millis() > today.max(YEAR_2025_MILLIS).saturating_add(TEN_YEARS_MILLIS)
    }
}
