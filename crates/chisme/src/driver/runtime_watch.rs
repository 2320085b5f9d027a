//! Detects that the application's runtime has stalled, by pinging a task on that runtime.

use std::time::{Duration, Instant};

use tokio::runtime::Handle;
use tokio::sync::oneshot::error::TryRecvError;
use tokio::sync::{mpsc, oneshot};

/// How long a ping may be unanswered before the runtime counts as stalled.
const MAX_LAG: Duration = Duration::from_secs(1);

/// The minimum time between two pings. They need no timer, because the node wakes for each probe.
const PING_INTERVAL: Duration = Duration::from_millis(500);

/// The runtime answers a ping by dropping it. So a runtime that has shut down answers at once.
type Ping = oneshot::Sender<()>;

/// Completes when the runtime has answered a ping.
pub(super) type Pong = oneshot::Receiver<()>;

pub(crate) struct RuntimeWatch {
    pings: mpsc::Sender<Ping>,
    last_ping: Instant,
    unanswered: Option<Pong>,
}

impl RuntimeWatch {
    /// Starts to watch `runtime`. Call this on the node's thread, because a task that a worker
    /// spawns can be stuck behind that worker while the others are free.
    pub(crate) fn new(runtime: &Handle, now: Instant) -> Self {
        let (pings, mut received) = mpsc::channel(1);
        // The task uses no timer, because the runtime may have none, or a paused clock.
        runtime.spawn(async move { while received.recv().await.is_some() {} });
        Self { pings, last_ping: now, unanswered: None }
    }

    /// Sends a ping if one is due. If the runtime has stalled, returns the answer to wait for.
    pub(super) fn check(&mut self, now: Instant) -> Option<Pong> {
        self.unanswered.take_if(|pong| pong.try_recv() != Err(TryRecvError::Empty));
        if self.unanswered.is_none() && now - self.last_ping >= PING_INTERVAL {
            let (ping, pong) = oneshot::channel();
            _ = self.pings.try_send(ping);
            self.unanswered = Some(pong);
            self.last_ping = now;
        }
        self.unanswered.take_if(|_| now - self.last_ping > MAX_LAG)
    }
}

#[cfg(test)]
mod tests {
    use tokio::runtime::Builder;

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
            assert!(watch.check(now).is_none());
            now += Duration::from_secs(1);
            assert!(watch.check(now).is_none());
        }
        let pong = watch.check(now + MILLISECOND).expect("the runtime has stalled");
        _ = runtime.block_on(pong);
    }

    #[test]
    fn dropped_runtime_is_no_stall() {
        let runtime = Builder::new_current_thread().build().expect("a runtime");
        let start = Instant::now();
        let mut watch = RuntimeWatch::new(runtime.handle(), start);
        watch.check(start + PING_INTERVAL);
        drop(runtime);
        for step in 1..5 {
            assert!(watch.check(start + MAX_LAG * 2 * step).is_none());
        }
    }
}
