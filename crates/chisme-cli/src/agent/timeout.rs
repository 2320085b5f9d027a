//! A timeout that excludes time during which the agent is stalled.
//!
//! A frozen or overloaded agent cannot read the response to a health check, and that must not count
//! against the service.

use std::time::Duration;

use tokio::time::sleep;

/// The number of steps that a timeout is divided into. A stall of any length consumes only one
/// step.
const TIMEOUT_STEPS: u32 = 10;

/// Awaits `work`, or returns `None` if it takes longer than `timeout`.
pub(crate) async fn within<T>(timeout: Duration, work: impl Future<Output = T>) -> Option<T> {
    tokio::pin!(work);
    for _ in 0..TIMEOUT_STEPS {
        tokio::select! {
            biased;
            result = &mut work => return Some(result),
            () = sleep(timeout / TIMEOUT_STEPS) => {}
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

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
        let started = tokio::time::Instant::now();
        assert_eq!(within(Duration::from_secs(2), std::future::pending::<()>()).await, None);
        assert_eq!(started.elapsed().as_secs(), 2);
    }
}
