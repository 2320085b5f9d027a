//! A deadline that holds although the node's thread is stuck, for example in a log subscriber.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::time::Duration;

use tokio::sync::watch;

/// Runs at most two threads: one for the current deadline, and one that reports an expiry.
#[derive(Debug, Default)]
pub(crate) struct Watchdog {
    current: Mutex<Weak<Deadline>>,
    has_reported: Arc<AtomicBool>,
}

#[derive(Debug)]
struct Deadline {
    /// Closes when the time is over.
    expired: watch::Receiver<()>,
    /// Dropping it ends the thread.
    _cancel: mpsc::Sender<()>,
}

impl Watchdog {
    /// Waits for `time`, or for the earlier deadline of a concurrent call. Waits forever if no
    /// thread can be spawned.
    ///
    /// The first expiry calls `report` on the watchdog's thread. It may block there, because a log
    /// subscriber that holds up the node holds up every thread that logs.
    pub(crate) async fn wait(&self, time: Duration, report: impl FnOnce() + Send + 'static) {
        let Some(deadline) = self.join_or_start(time, report) else {
            return std::future::pending().await;
        };
        _ = deadline.expired.clone().changed().await;
    }

    fn join_or_start(
        &self,
        time: Duration,
        report: impl FnOnce() + Send + 'static,
    ) -> Option<Arc<Deadline>> {
        let mut current = self.current.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(deadline) = current.upgrade() {
            return Some(deadline);
        }
        let (cancel, cancelled) = mpsc::channel();
        let (expire, expired) = watch::channel(());
        let has_reported = Arc::clone(&self.has_reported);
        let log = tracing::dispatcher::get_default(Clone::clone);
        let thread = std::thread::Builder::new().name("chisme-watchdog".to_owned());
        let spawned = thread.spawn(move || {
            if cancelled.recv_timeout(time) != Err(RecvTimeoutError::Timeout) {
                return;
            }
            drop(expire);
            if !has_reported.swap(true, Ordering::Relaxed) {
                tracing::dispatcher::with_default(&log, report);
            }
        });
        spawned.ok()?;
        let deadline = Arc::new(Deadline { expired, _cancel: cancel });
        *current = Arc::downgrade(&deadline);
        Some(deadline)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn deadline_expires_again_and_again_while_the_report_blocks() {
        let watchdog = Watchdog::default();
        let log = Arc::new(tokio::sync::Mutex::new(()));
        let _blocked = log.lock().await;
        for _ in 0..20 {
            let log = Arc::clone(&log);
            let wait = watchdog.wait(Duration::from_millis(1), move || drop(log.blocking_lock()));
            tokio::time::timeout(Duration::from_secs(60), wait).await.expect("the wait ends");
        }
    }
}
