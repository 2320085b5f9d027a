//! Decides by when a service must work again, and when it has worked for long enough.

use std::time::Duration;

/// The part of the default time for recovery that does not depend on the run.
const BASE_LIMIT: Duration = Duration::from_secs(30);

/// For how many time scales a service must work without an error before a run ends.
const STABLE_SCALES: u32 = 2;

/// How many times the limit for recovery a client may run on after the last fault.
const CLIENT_LIMITS: u32 = 10;

#[derive(Debug)]
pub(super) struct Recovery {
    /// The longest lease or timeout that is known in this run.
    pub(super) time_scale: Duration,
    /// The time for recovery, if the user has set it.
    chosen_limit: Option<Duration>,
    first_fault: Option<Duration>,
    /// The latest time at which a fault was still to begin or end.
    last_fault: Duration,
    /// The latest time at which TCP was about to retransmit over a working link.
    last_backlog: Duration,
}

impl Recovery {
    pub(super) const fn new(time_scale: Duration, chosen_limit: Option<Duration>) -> Self {
        Self {
            time_scale,
            chosen_limit,
            first_fault: None,
            last_fault: Duration::ZERO,
            last_backlog: Duration::ZERO,
        }
    }

    pub(super) fn note_fault(&mut self, now: Duration) {
        self.first_fault.get_or_insert(now);
        self.last_fault = now;
    }

    /// Extends the run, so that the checks see the effect of a write that arrives late.
    pub(super) fn note_backlog(&mut self, now: Duration) {
        self.last_backlog = now.min(self.last_fault + self.default_limit());
    }

    /// Returns how long the service may take to start, or to recover after the last fault.
    pub(super) fn limit(&self) -> Duration {
        match self.chosen_limit {
            Some(chosen) if self.first_fault.is_some() => chosen,
            Some(chosen) => chosen.max(self.default_limit()),
            None => self.default_limit(),
        }
    }

    /// Includes the length of the faults, because exponential backoff can double an outage.
    fn default_limit(&self) -> Duration {
        let outage = self.last_fault - self.first_fault.unwrap_or_default();
        BASE_LIMIT + STABLE_SCALES * self.time_scale + outage
    }

    /// Returns the deadline for something that began at `begun`. It moves while faults continue.
    pub(super) fn deadline(&self, begun: Duration) -> Duration {
        self.last_fault.max(begun).saturating_add(self.limit())
    }

    /// Returns how long the clients have had to return, if that time is over.
    pub(super) fn clients_overdue(&self, now: Duration) -> Option<Duration> {
        let limit = self.limit().max(self.default_limit()).saturating_mul(CLIENT_LIMITS);
        (now - self.last_fault > limit).then_some(limit)
    }

    /// Returns when a service that has worked since `since` counts as recovered.
    pub(super) fn stable_at(&self, since: Duration) -> Duration {
        self.last_fault.max(self.last_backlog).max(since) + STABLE_SCALES * self.time_scale
    }
}
