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
use std::mem::take;
use std::time::Duration;

use chisme_proto::{Instant, PublishError, Warning};

use super::runtime_watch::Pong;
use super::{Driver, Request, Wake};
use crate::error::{Error, ErrorKind};
use crate::view::latest;

/// How long a call waits for the end of a freeze. It cannot fail at once, because the caller may be
/// the very task that has blocked the runtime until now.
const MAX_DEFERRAL: Duration = Duration::from_secs(5);

/// The maximum number of deferred requests. Further ones are answered at once.
const MAX_DEFERRED: usize = 256;

/// How often a frozen node looks for calls that have waited too long.
const CHECK_INTERVAL: Duration = Duration::from_millis(250);

const WARNING_INTERVAL: Duration = Duration::from_secs(60);

#[derive(Default)]
pub(super) struct Freeze {
    /// While the node is frozen, the time at which the core's clock stands still. The core
    /// recognises a freeze by the gap between two inputs, which local changes must not fill.
    pub(super) core_time: Option<Instant>,
    /// The requests that wait for the end of the freeze, with their deadlines.
    deferred: VecDeque<(Instant, Request)>,
    next_warning: Instant,
}

impl Freeze {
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
    /// next in place of `wake`.
    pub(super) async fn freeze_if_stalled(
        &mut self,
        wake: Wake,
        stop: &latest::Receiver<()>,
    ) -> Wake {
        if self.state.is_leaving {
            return wake;
        }
        let Some(watch) = &mut self.runtime_watch else { return wake };
        let Some(pong) = watch.check(self.platform.now()) else { return wake };

        self.state.freeze.core_time = Some(self.clock.now());
        // A joining node would take a greeting that is followed by silence for a rejection.
        self.lifelines.withhold_greeting();
        let next = self.stay_frozen(wake, pong, stop).await;
        self.state.freeze.core_time = None;
        self.lifelines.set_greeting(self.node.greeting());

        if matches!(next, Wake::Request(Request::Leave)) {
            // Leave before reading the socket. Otherwise the node would refute its suspicion, and
            // get requests again.
            self.handle_request(Request::Leave);
            return Wake::Readable;
        }
        next
    }

    /// Handles the requests that have waited for the end of a freeze.
    pub(super) fn handle_deferred(&mut self) {
        for (_, request) in take(&mut self.state.freeze.deferred) {
            self.handle_request(request);
        }
    }

    /// Serves local calls until the runtime answers, or the node has to leave or stop.
    async fn stay_frozen(
        &mut self,
        mut wake: Wake,
        mut pong: Pong,
        stop: &latest::Receiver<()>,
    ) -> Wake {
        let since = self.clock.now();
        let mut postponed = Wake::Readable;
        loop {
            match wake {
                Wake::Stop | Wake::Request(Request::Leave) => return wake,
                Wake::Request(request) => self.handle_while_frozen(request),
                Wake::Release(release) => self.handle_release(release),
                Wake::Due => {}
                // Only the first wake-up can be of another kind.
                _ => postponed = wake,
            }
            self.publish();
            let due = self.check_deadlines(since);
            wake = tokio::select! {
                biased;
                _ = stop.changed() => Wake::Stop,
                _ = &mut pong => return postponed,
                Some(release) = self.releases.recv() => Wake::Release(release),
                Some(request) = self.requests.recv() => Wake::Request(request),
                () = self.alarm.wait(self.clock.to_tokio(due)) => Wake::Due,
            };
        }
    }

    fn handle_while_frozen(&mut self, request: Request) {
        let now = self.clock.now();
        match request {
            Request::Connect { .. }
            | Request::Ping { .. }
            | Request::Publish { .. }
            | Request::ChangeKeys { .. }
            | Request::BeginCandidacy { .. } => {
                if self.state.freeze.deferred.len() >= MAX_DEFERRED {
                    return self.stop_deferring(request);
                }
                self.state.freeze.deferred.push_back((now + MAX_DEFERRAL, request));
            }
            Request::Candidacy(..) => {}
            _ => self.handle_request(request),
        }
    }

    /// Stands in for the core's timers: ends expired grants and fails overdue calls. Returns when
    /// to check again.
    fn check_deadlines(&mut self, frozen_since: Instant) -> Instant {
        let now = self.clock.now();
        self.state.grants.end_expired(now);
        if now - frozen_since >= MAX_DEFERRAL {
            self.fail_calls_in_flight();
        }
        while let Some(request) = self.state.freeze.pop_overdue(now) {
            self.stop_deferring(request);
        }
        let freeze = &mut self.state.freeze;
        if now >= freeze.next_warning {
            freeze.next_warning = now + WARNING_INTERVAL;
            tracing::warn!("{}", Warning::RuntimeStalled);
        }
        let next_check = now + CHECK_INTERVAL;
        self.state.grants.next_expiry().map_or(next_check, |expiry| expiry.min(next_check))
    }

    /// Answers a request that cannot wait for the end of the freeze any longer.
    fn stop_deferring(&mut self, request: Request) {
        match request {
            Request::Connect { answer, .. } => _ = answer.send(Err(stalled())),
            Request::Ping { answer, .. } => _ = answer.send(Err(stalled())),
            Request::ChangeKeys { answer, .. } => _ = answer.send(Err(stalled())),
            Request::Publish { answer, .. } => _ = answer.send(Err(PublishError::Stalled)),
            // An error would end the usual loop around `lead`, and often the service with it.
            Request::BeginCandidacy { ref answer, .. } if !answer.is_closed() => {
                // The wait before the first vote is only safe if it counts from the true time. To
                // the core, one freeze ends here and the next begins.
                self.state.freeze.core_time = Some(self.clock.now());
                self.handle_request(request);
            }
            _ => {}
        }
    }

    /// Fails the calls that were already waiting for a peer when the node froze.
    fn fail_calls_in_flight(&mut self) {
        for answer in take(&mut self.state.connects).into_values() {
            _ = answer.send(Err(stalled()));
        }
        for answer in take(&mut self.state.pings).into_values() {
            _ = answer.send(Err(stalled()));
        }
        for answer in take(&mut self.state.key_changes).into_values() {
            _ = answer.send(Err(stalled()));
        }
        for answer in take(&mut self.state.published).into_values() {
            _ = answer.send(Err(PublishError::NotConfirmed));
        }
    }
}

fn stalled() -> Error {
    Error::new(ErrorKind::Stalled, Warning::RuntimeStalled)
}
