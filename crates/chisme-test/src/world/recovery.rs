//! Decides by when a service must work again, and when it has worked for long enough.
//!
//! ```text
//! start ........ faults_end ................ deadline
//!   errors are allowed   |<---- limit ---->|  an error fails the run
//! ```
//!
//! A run ends once there has been no fault, late write or error for [`STABLE_SCALES`] time scales.

use std::time::Duration;

/// The part of the default time for recovery that does not depend on the run.
const BASE_LIMIT: Duration = Duration::from_secs(30);

/// For how many time scales a service must work without an error before a run ends.
const STABLE_SCALES: u32 = 2;

/// How many times the limit for recovery a client may run on after the last fault.
const CLIENT_LIMITS: u32 = 10;

#[derive(Debug, Default)]
pub(crate) struct Recovery {
    /// The longest lease or timeout that is known in this run.
    time_scale: Duration,
    /// The time for recovery, if the user has set it.
    pub(crate) chosen_limit: Option<Duration>,
    /// The run lasts at least until this time.
    pub(crate) earliest_end: Duration,
    /// Moves with the clock while any fault is still to begin or end. Zero in a run without faults.
    faults_end: Duration,
    /// The latest time at which TCP was about to retransmit over a working link.
    last_backlog: Duration,
}

impl Recovery {
    pub(crate) const fn time_scale(&self) -> Duration {
        self.time_scale
    }

    pub(crate) fn raise_time_scale(&mut self, time: Duration) {
        self.time_scale = self.time_scale.max(time);
    }

    pub(crate) const fn note_pending_fault(&mut self, now: Duration) {
        self.faults_end = now;
    }

    /// Extends the run, so that the checks see the effect of a write that arrives late.
    pub(crate) fn note_backlog(&mut self, now: Duration) {
        self.last_backlog = now.min(self.faults_end + self.default_limit());
    }

    /// Returns how long the service may take to recover. A tight limit does not apply to the
    /// start-up of a run without faults.
    pub(crate) fn limit(&self) -> Duration {
        match self.chosen_limit {
            Some(chosen) if self.faults_end.is_zero() => chosen.max(self.default_limit()),
            Some(chosen) => chosen,
            None => self.default_limit(),
        }
    }

    /// Includes the time until the faults end, because exponential backoff can double an outage.
    fn default_limit(&self) -> Duration {
        BASE_LIMIT + STABLE_SCALES * self.time_scale + self.faults_end
    }

    /// Returns the deadline for something that began at `begun`.
    pub(crate) fn deadline(&self, begun: Duration) -> Duration {
        self.faults_end.max(begun).saturating_add(self.limit())
    }

    /// Returns how long the clients have had to return, if that time is over.
    pub(crate) fn clients_overdue(&self, now: Duration) -> Option<Duration> {
        let limit = self.limit().max(self.default_limit()).saturating_mul(CLIENT_LIMITS);
        let waited = now.saturating_sub(self.faults_end.max(self.earliest_end));
        (waited > limit).then_some(limit)
    }

    /// Returns when a service that has worked since `since` counts as recovered.
    pub(crate) fn stable_at(&self, since: Duration) -> Duration {
        let quiet_since = self.faults_end.max(self.last_backlog).max(since);
        self.earliest_end.max(quiet_since + STABLE_SCALES * self.time_scale)
    }
}
