//! The clock for leases, TTLs and timeouts, which pauses while the agent is frozen.
//!
//! A frozen or overloaded agent cannot read heartbeats or health check responses, and that must not
//! count against a service. The clock therefore advances in steps, and a freeze of any length
//! consumes only one step.

use std::time::Duration;

use tokio::time::{Instant, sleep};

use crate::services::desired::step::RunTime;

/// The time to the next deadline is divided by this number to get the step size.
const STEPS: u32 = 10;

/// The default minimum step size, which avoids a burst of wake-ups just before a deadline.
const MIN_STEP: Duration = Duration::from_millis(100);

/// The resolution of tokio's timers.
const TIMER_RESOLUTION: Duration = Duration::from_millis(1);

/// Awaits `work`, or returns `None` if it takes longer than `timeout` on a [`RunClock`].
pub(crate) async fn within<T>(timeout: Duration, work: impl Future<Output = T>) -> Option<T> {
    // If the agent is paused, up to one clock step still counts towards the timeout, so keep the
    // step small.
    let mut clock = RunClock::with_min_step((timeout / STEPS).max(TIMER_RESOLUTION));
    let deadline = clock.now() + timeout;
    tokio::pin!(work);
    loop {
        tokio::select! {
            biased;
            result = &mut work => return Some(result),
            () = clock.step_towards(Some(deadline)) => {}
        }
        if clock.now() >= deadline {
            return None;
        }
    }
}

/// Measures the time during which the agent is running.
#[derive(Debug)]
pub(super) struct RunClock {
    now: RunTime,
    read_at: Instant,
    /// The maximum amount by which the clock advances between two readings.
    step: Duration,
    min_step: Duration,
}

impl RunClock {
    pub(super) fn start() -> Self {
        Self::with_min_step(MIN_STEP)
    }

    fn with_min_step(min_step: Duration) -> Self {
        Self { now: RunTime::default(), read_at: Instant::now(), step: min_step, min_step }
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
        self.step = (remaining / STEPS).max(self.min_step);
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

    #[tokio::test(start_paused = true)]
    async fn agent_stall_does_not_trigger_the_timeout() {
        let timeout = Duration::from_secs(1);
        let work = async {
            tokio::task::yield_now().await;
            // Jump the clock forward to simulate a frozen agent.
            tokio::time::advance(10 * timeout).await;
            sleep(timeout / 2).await;
        };
        assert_eq!(within(timeout, work).await, Some(()));
    }

    #[tokio::test(start_paused = true)]
    async fn running_agent_waits_for_the_timeout_and_no_longer() {
        let started = Instant::now();
        assert_eq!(within(Duration::from_secs(2), std::future::pending::<()>()).await, None);
        assert_eq!(started.elapsed().as_secs(), 2);
    }
}
