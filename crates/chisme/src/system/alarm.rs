//! The driver's timer: a timerfd where available, and tokio's timer otherwise.

use std::time::Duration;

use tokio::time::{Instant, sleep_until};

use super::os::KernelTimer;

/// A timer that wakes the thread only once per deadline.
///
/// In contrast, tokio's timer wheel wakes the thread twice for a deadline more than 64 ms away, as
/// the next probe usually is.
#[derive(Debug)]
pub struct Alarm {
    kernel: Option<KernelTimer>,
    /// The deadline for which the kernel timer is armed.
    armed: Option<Instant>,
}

impl Alarm {
    /// Creates a timer. Needs a tokio runtime with I/O enabled.
    pub(crate) fn new() -> Self {
        Self { kernel: KernelTimer::new().ok(), armed: None }
    }

    /// Creates a timer that uses the tokio runtime's clock, which tests can pause.
    #[cfg(any(test, feature = "test-util"))]
    pub const fn of_runtime() -> Self {
        Self { kernel: None, armed: None }
    }

    /// Waits until `deadline`. Cancel safe, but may return early if a previous wait with a
    /// different deadline was cancelled.
    pub(crate) async fn wait(&mut self, deadline: Instant) {
        let Some(timer) = &self.kernel else { return sleep_until(deadline).await };
        if self.armed != Some(deadline) {
            // Round up to whole milliseconds, as tokio does, so that nearby deadlines share a
            // wake-up. Wait at least 1 ns, because a delay of zero would disarm the timer.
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
            let distant = Instant::now() + Duration::from_hours(1);
            assert!(timeout(Duration::from_millis(1), alarm.wait(distant)).await.is_err());
            let soon = Instant::now() + Duration::from_millis(20);
            // The second iteration covers a deadline that has already passed.
            for _ in 0..2 {
                timeout(Duration::from_secs(60), alarm.wait(soon)).await.expect("the alarm fires");
                assert!(Instant::now() >= soon);
            }
        }
    }
}
