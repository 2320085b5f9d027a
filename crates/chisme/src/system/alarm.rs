//! The timer of the driver: a timerfd on Linux, and tokio's timer where that is not available.

use std::time::Duration;

use tokio::time::{Instant, sleep_until};

use super::os::KernelTimer;

/// A timer that wakes the thread once for each deadline.
///
/// tokio's timer wheel wakes it twice for a deadline that is more than 64 ms away, such as the next probe.
#[derive(Debug)]
pub(crate) struct Alarm {
    kernel: Option<KernelTimer>,
    /// The deadline for which the kernel timer is armed.
    armed: Option<Instant>,
}

impl Alarm {
    /// Creates a timer. Needs a tokio runtime with I/O enabled.
    pub(crate) fn new() -> Self {
        Self { kernel: KernelTimer::new().ok(), armed: None }
    }

    /// Creates a timer that follows the clock of the tokio runtime, which may be paused.
    pub(crate) const fn of_runtime() -> Self {
        Self { kernel: None, armed: None }
    }

    /// Waits until `deadline`. It may return early after a call with another deadline was cancelled. Cancel safe.
    pub(crate) async fn wait(&mut self, deadline: Instant) {
        let Some(timer) = &self.kernel else { return sleep_until(deadline).await };
        if self.armed != Some(deadline) {
            // Whole milliseconds, as in tokio, so that close deadlines share a wake-up. Zero would disarm the timer.
            let nanos = deadline.saturating_duration_since(Instant::now()).as_nanos();
            let millis = u64::try_from(nanos.div_ceil(1_000_000)).unwrap_or(u64::MAX);
            let delay = Duration::from_millis(millis).max(Duration::from_nanos(1));
            if timer.arm(delay).is_err() {
                return sleep_until(deadline).await;
            }
            self.armed = Some(deadline);
        }
        timer.expired().await;
        self.armed = None;
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::timeout;

    use super::*;

    #[tokio::test]
    async fn alarm_follows_its_latest_deadline() {
        for mut alarm in [Alarm::new(), Alarm::of_runtime()] {
            let distant = Instant::now() + Duration::from_secs(3_600);
            assert!(timeout(Duration::from_millis(1), alarm.wait(distant)).await.is_err());
            let soon = Instant::now() + Duration::from_millis(20);
            // The second time, the deadline has passed.
            for _ in 0..2 {
                timeout(Duration::from_secs(60), alarm.wait(soon)).await.expect("it expires");
                assert!(Instant::now() >= soon);
            }
        }
    }
}
