//! The clock for leases and TTLs, which pauses while the agent is frozen.
//!
//! A frozen or overloaded agent cannot read heartbeats, and that must not count against a service.
//! The clock therefore advances in steps, and a freeze of any length consumes only one step.

use std::time::Duration;

use tokio::time::{Instant, sleep};

use crate::agent::desired::step::RunTime;

/// The time to the next deadline is divided by this number to get the step size.
const STEPS: u32 = 10;

/// The minimum step size, which avoids a burst of wake-ups just before a deadline.
const MIN_STEP: Duration = Duration::from_millis(100);

#[derive(Debug)]
pub(super) struct RunClock {
    now: RunTime,
    read_at: Instant,
    /// The maximum amount by which the clock advances between two readings.
    step: Duration,
}

impl RunClock {
    pub(super) fn start() -> Self {
        Self { now: RunTime::default(), read_at: Instant::now(), step: MIN_STEP }
    }

    pub(super) fn now(&mut self) -> RunTime {
        let read_at = Instant::now();
        self.now = self.now + (read_at - self.read_at).min(self.step);
        self.read_at = read_at;
        self.now
    }

    /// Sleeps for one step towards the deadline, or forever if there is no deadline. Cancel safe.
    pub(super) async fn step_towards(&mut self, deadline: Option<RunTime>) {
        let Some(deadline) = deadline else { return std::future::pending().await };
        let remaining = deadline - self.now();
        self.step = (remaining / STEPS).max(MIN_STEP);
        sleep(self.step.min(remaining)).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LEASE: Duration = Duration::from_secs(10);

    #[tokio::test(start_paused = true)]
    async fn deadline_is_reached_in_time() {
        let started = Instant::now();
        let mut clock = RunClock::start();
        let deadline = clock.now() + LEASE;
        while clock.now() < deadline {
            clock.step_towards(Some(deadline)).await;
        }
        assert!((LEASE..LEASE + MIN_STEP).contains(&started.elapsed()), "{:?}", started.elapsed());
    }

    #[tokio::test(start_paused = true)]
    async fn freeze_uses_up_one_step() {
        let mut clock = RunClock::start();
        let start = clock.now();
        tokio::join!(clock.step_towards(Some(start + LEASE)), tokio::time::advance(100 * LEASE));
        assert_eq!(clock.now() - start, LEASE / STEPS);
    }
}
