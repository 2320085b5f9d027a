//! Detects that the application's runtime has stalled: it has work, but runs no task.

use std::time::{Duration, Instant};

use tokio::runtime::Handle;

use crate::system::runtime_probe::RuntimeProbe;

/// How long a ping may be unanswered, with no other sign of progress, before the runtime counts as
/// stalled.
const MAX_LAG: Duration = Duration::from_secs(1);

/// The minimum time between two pings. They need no timer, because the node wakes for each probe.
const PING_INTERVAL: Duration = Duration::from_millis(500);

pub(crate) struct RuntimeWatch {
    probe: RuntimeProbe,
    last_ping: Instant,
    /// The time of the last ping, or of the last progress since then.
    lagging_since: Instant,
}

impl RuntimeWatch {
    /// Starts to watch `runtime`. Call this on the node's thread.
    pub(crate) fn new(runtime: &Handle, now: Instant) -> Self {
        Self { probe: RuntimeProbe::new(runtime), last_ping: now, lagging_since: now }
    }

    /// Returns whether the runtime is stalled, and sends a ping if one is due.
    pub(super) fn is_stalled(&mut self, now: Instant) -> bool {
        if self.probe.awaits_answer() {
            if self.probe.has_progressed() {
                self.lagging_since = now;
            }
            return now - self.lagging_since > MAX_LAG;
        }
        if now - self.last_ping >= PING_INTERVAL {
            self.probe.ping();
            self.last_ping = now;
            self.lagging_since = now;
        }
        false
    }

    /// Waits until the runtime has answered the last ping. Cancel safe.
    pub(super) async fn answered(&mut self) {
        self.probe.answered().await;
    }
}

#[cfg(test)]
mod tests {
    use std::sync::{Arc, Mutex, mpsc};

    use tokio::runtime::{Builder, Runtime};

    use super::*;

    const MILLISECOND: Duration = Duration::from_millis(1);

    #[test]
    fn runtime_may_lag_by_a_second() {
        let runtime = Builder::new_current_thread().build().expect("a runtime");
        let mut now = Instant::now();
        let mut watch = RuntimeWatch::new(runtime.handle(), now);
        now += PING_INTERVAL;
        for _ in 0..3 {
            runtime.block_on(tokio::task::yield_now());
            assert!(!watch.is_stalled(now));
            now += Duration::from_secs(1);
            assert!(!watch.is_stalled(now));
        }
        assert!(watch.is_stalled(now + MILLISECOND));
        runtime.block_on(watch.answered());
        assert!(!watch.is_stalled(now + MILLISECOND));
    }

    #[test]
    fn dropped_runtime_is_no_stall() {
        let runtime = Builder::new_current_thread().build().expect("a runtime");
        let start = Instant::now();
        let mut watch = RuntimeWatch::new(runtime.handle(), start);
        watch.is_stalled(start + PING_INTERVAL);
        drop(runtime);
        for step in 1..5 {
            assert!(!watch.is_stalled(start + MAX_LAG * 2 * step));
        }
    }

    /// A runtime with one worker, whose tasks each wait for the test's permission to finish.
    struct Backlog {
        permits: mpsc::SyncSender<()>,
        turnstile: Arc<Mutex<mpsc::Receiver<()>>>,
        runtime: Runtime,
    }

    impl Backlog {
        fn of(tasks: usize) -> Self {
            let runtime = Builder::new_multi_thread().worker_threads(1).build().expect("a runtime");
            let (permits, turnstile) = mpsc::sync_channel(0);
            let backlog = Self { permits, turnstile: Arc::new(Mutex::new(turnstile)), runtime };
            backlog.spawn(tasks);
            backlog
        }

        fn spawn(&self, tasks: usize) {
            for _ in 0..tasks {
                let turnstile = Arc::clone(&self.turnstile);
                self.runtime.spawn(async move { turnstile.lock().expect("no panic").recv() });
            }
        }

        fn finish(&self, tasks: usize) {
            for _ in 0..tasks {
                self.permits.send(()).expect("a task waits");
            }
        }

        /// Returns a watch whose ping waits behind all tasks, and the time of that ping.
        fn watch(&self) -> (RuntimeWatch, Instant) {
            let start = Instant::now();
            let mut watch = RuntimeWatch::new(self.runtime.handle(), start);
            assert!(!watch.is_stalled(start + PING_INTERVAL));
            (watch, start + PING_INTERVAL)
        }
    }

    #[test]
    fn runtime_that_works_through_a_backlog_is_not_stalled() {
        // The backlog shrinks slowly, stays level, or grows.
        for (finished, spawned) in [(2, 0), (100, 100), (100, 400)] {
            let backlog = Backlog::of(2_000);
            let (mut watch, mut now) = backlog.watch();
            for _ in 0..10 {
                backlog.finish(finished);
                backlog.spawn(spawned);
                now += MAX_LAG + MILLISECOND;
                assert!(!watch.is_stalled(now), "{finished} finished, {spawned} spawned");
            }
        }
    }

    #[test]
    fn blocked_runtime_is_stalled_although_another_thread_spawns_tasks() {
        let backlog = Backlog::of(0);
        let (started, has_started) = mpsc::channel();
        let (_deadlock, released) = mpsc::channel::<()>();
        backlog.runtime.spawn(async move { (started.send(()), released.recv()) });
        has_started.recv().expect("the task starts");

        let (mut watch, pinged) = backlog.watch();
        backlog.spawn(100);
        assert!(!watch.is_stalled(pinged + MAX_LAG));
        backlog.spawn(100);
        assert!(watch.is_stalled(pinged + MAX_LAG + MILLISECOND));
    }
}
