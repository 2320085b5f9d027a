//! Freezes the node while the application's runtime is stalled, so that peers treat a deadlocked
//! service like a frozen process.
//!
//! A frozen node reads no datagram, fires no timer and greets no connection. Other threads may
//! still call it:
//!
//! | request | while the node is frozen |
//! |---|---|
//! | a local change or query | succeeds; peers learn of a change after the freeze |
//! | a call that needs a peer's answer | is deferred, and fails after [`MAX_DEFERRAL`] |
//! | a new candidacy | is deferred, and begins after [`MAX_DEFERRAL`] |
//! | a campaign or a lease renewal | is dropped |
//! | leave, stop | ends the freeze |

use std::collections::VecDeque;
use std::time::Duration;

use chisme_proto::{Instant, PublishError, Warning};

use super::runtime_watch::RuntimeWatch;
use super::{Driver, Request, Step};
use crate::error::Error;
use crate::view::latest;

/// How long a call waits for the end of a freeze. It cannot fail at once, because the caller may be
/// the very task that has blocked the runtime until now.
const MAX_DEFERRAL: Duration = Duration::from_secs(5);

/// The maximum number of deferred requests. Further ones are answered at once.
const MAX_DEFERRED: usize = 256;

/// How often a frozen node looks for progress of the runtime, and for calls that have waited too
/// long.
const CHECK_INTERVAL: Duration = Duration::from_millis(250);

const WARNING_INTERVAL: Duration = Duration::from_secs(60);

pub(super) struct Freeze {
    runtime_watch: Option<RuntimeWatch>,
    /// While the node is frozen, the time at which the core's clock stands still. The core
    /// recognises a freeze by the gap between two inputs, which local changes must not fill.
    pub(super) core_time: Option<Instant>,
    /// The requests that wait for the end of the freeze, with their deadlines.
    deferred: VecDeque<(Instant, Request)>,
    next_warning: Instant,
}

impl Freeze {
    pub(super) fn new(runtime_watch: Option<RuntimeWatch>) -> Self {
        let next_warning = Instant::default();
        Self { runtime_watch, core_time: None, deferred: VecDeque::new(), next_warning }
    }

    /// Returns the requests that have waited for the end of a freeze.
    pub(super) fn take_deferred(&mut self) -> Vec<Request> {
        self.deferred.drain(..).map(|(_, request)| request).collect()
    }

    fn is_runtime_stalled(&mut self, now: std::time::Instant) -> bool {
        self.runtime_watch.as_mut().is_some_and(|watch| watch.is_stalled(now))
    }

    async fn runtime_has_answered(&mut self) {
        if let Some(watch) = &mut self.runtime_watch {
            watch.answered().await;
        }
    }

    fn pop_overdue(&mut self, now: Instant) -> Option<Request> {
        let (deadline, _) = self.deferred.front()?;
        if now < *deadline {
            return None;
        }
        self.deferred.pop_front().map(|(_, request)| request)
    }
}

impl Driver {
    /// Freezes the node for as long as the runtime is stalled. Returns what the driver must handle
    /// next in place of `woken_by`.
    pub(super) async fn freeze_if_stalled(
        &mut self,
        woken_by: Option<Step>,
        stop: &latest::Receiver<()>,
    ) -> Option<Step> {
        if self.is_leaving || !self.freeze.is_runtime_stalled(self.platform.now()) {
            return woken_by;
        }

        self.freeze.core_time = Some(self.clock.now());
        // A joining node would take a greeting that is followed by silence for a rejection.
        self.lifelines.withhold_greeting();
        let next = self.stay_frozen(woken_by, stop).await;
        self.freeze.core_time = None;
        self.lifelines.set_greeting(self.node.greeting());

        if matches!(next, Some(Step::Request(Request::Leave))) {
            // Leave before reading the socket. Otherwise the node would refute its suspicion, and
            // get requests again.
            self.step(Step::Request(Request::Leave)).await;
            return None;
        }
        next
    }

    /// Serves local calls until the runtime resumes, or the node has to leave or stop.
    async fn stay_frozen(
        &mut self,
        mut woken_by: Option<Step>,
        stop: &latest::Receiver<()>,
    ) -> Option<Step> {
        let since = self.clock.now();
        let mut postponed = None;
        loop {
            match woken_by {
                Some(Step::Stop | Step::Request(Request::Leave)) => return woken_by,
                Some(Step::Request(request)) => self.handle_while_frozen(request).await,
                Some(Step::Release(release)) => self.step(Step::Release(release)).await,
                // Only the first wake-up can be of another kind.
                Some(step) => postponed = Some(step),
                None => {}
            }
            if !self.freeze.is_runtime_stalled(self.platform.now()) {
                return postponed;
            }
            let due = self.check_deadlines(since).await;
            woken_by = tokio::select! {
                biased;
                _ = stop.changed() => Some(Step::Stop),
                () = self.freeze.runtime_has_answered() => return postponed,
                Some(release) = self.inbox.releases.recv() => Some(Step::Release(release)),
                Some(request) = self.inbox.requests.recv() => Some(Step::Request(request)),
                () = self.timer.wait(Some(self.clock.to_tokio(due))) => None,
            };
        }
    }

    async fn handle_while_frozen(&mut self, request: Request) {
        match request {
            Request::Connect { .. }
            | Request::Ping { .. }
            | Request::Publish { .. }
            | Request::ChangeKeys { .. }
            | Request::BeginCandidacy { .. } => {
                if self.freeze.deferred.len() >= MAX_DEFERRED {
                    return self.stop_deferring(request).await;
                }
                self.freeze.deferred.push_back((self.clock.now() + MAX_DEFERRAL, request));
            }
            Request::Candidacy(..) => {}
            _ => self.step(Step::Request(request)).await,
        }
    }

    /// Stands in for the core's timers: ends expired grants and fails overdue calls. Returns when
    /// to check again.
    async fn check_deadlines(&mut self, frozen_since: Instant) -> Instant {
        let now = self.clock.now();
        self.grants.end_expired(now);
        self.finish_handovers();
        if now - frozen_since >= MAX_DEFERRAL {
            self.answers.fail_as_stalled();
        }
        while let Some(request) = self.freeze.pop_overdue(now) {
            self.stop_deferring(request).await;
        }
        if now >= self.freeze.next_warning {
            self.freeze.next_warning = now + WARNING_INTERVAL;
            self.step(Step::Warn(Warning::RuntimeStalled)).await;
        }
        let next_check = now + CHECK_INTERVAL;
        self.grants.next_expiry().map_or(next_check, |expiry| expiry.min(next_check))
    }

    /// Answers a request that cannot wait for the end of the freeze any longer.
    async fn stop_deferring(&mut self, request: Request) {
        match request {
            Request::Connect { answer, .. } => _ = answer.send(Err(Error::stalled())),
            Request::Ping { answer, .. } => _ = answer.send(Err(Error::stalled())),
            Request::ChangeKeys { answer, .. } => _ = answer.send(Err(Error::stalled())),
            Request::Publish { answer, .. } => _ = answer.send(Err(PublishError::Stalled)),
            // An error would end the usual loop around `lead`, and often the service with it.
            Request::BeginCandidacy { ref answer, .. } if !answer.is_closed() => {
                // The wait before the first vote is only safe if it counts from the true time. To
                // the core, one freeze ends here and the next begins.
                self.freeze.core_time = Some(self.clock.now());
                self.step(Step::Request(request)).await;
            }
            // The candidacy was cancelled. No other request is deferred.
            _ => {}
        }
    }
}
