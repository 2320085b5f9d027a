//! The guard that keeps a key on this instance while a request works on it.

use std::sync::Arc;
use std::time::Duration;

use chisme_proto::Instant;
use tokio::time::sleep;

use super::participation::Participation;
use crate::Cluster;
use crate::driver::key_guards::{KeyGuardId, KeyGuards};
use crate::driver::{Granted, Release};
use crate::view::latest;
use crate::view::select::KeyHash;

/// Keeps a key on this instance while a request works on it. Returned by
/// [`Owners::hold`](crate::Owners::hold).
///
/// No other instance owns the key until you drop the guard, or until the guard is
/// [`lost`](Self::lost) and its [`stop_time`](Self::stop_time) has run out. So a request that takes
/// less than the stop time, 500 ms by default, only has to keep the guard. Longer work must watch
/// `lost`, and stop in time. The time that a task waits in a busy runtime's queue counts too.
///
/// Guards do not exclude each other: two requests on this instance can hold the same key. And a
/// process can freeze for longer than the stop time, and then resume its request. The book's page
/// "Guarantees" has the conditions.
///
/// The guard keeps the node running.
#[derive(Debug)]
#[must_use = "the key may move to another instance when this is dropped"]
pub struct KeyGuard {
    id: KeyGuardId,
    guards: Arc<KeyGuards>,
    cluster: Cluster,
    grants: latest::Receiver<Granted>,
    /// The longest time for which `lost` sleeps.
    check_interval: Duration,
}

impl KeyGuard {
    /// Returns a guard if this instance owns the key.
    pub(super) fn new(
        key: KeyHash,
        guards: &Arc<KeyGuards>,
        participation: &Participation,
    ) -> Option<Self> {
        if participation.grants.is_closed() {
            return None;
        }
        Some(Self {
            id: guards.hold(key, participation.cluster.channels().clock.now())?,
            guards: Arc::clone(guards),
            cluster: participation.cluster.clone(),
            grants: participation.grants.clone(),
            check_interval: participation.interval(),
        })
    }

    /// Returns false once the guard is [`lost`](Self::lost). It then stays false, even if the key
    /// returns to this instance. Does not block.
    pub fn is_held(&self) -> bool {
        !self.time_left().is_zero()
    }

    /// Returns how long the work may still go on once the guard is [`lost`](Self::lost).
    ///
    /// While the guard is held, this is a fifth of the lease. It counts down from the moment at
    /// which the guard was lost, even if this task notices that only later. **Zero means that
    /// another instance may own the key already**, for example because this process was frozen.
    /// Then skip any last write, such as a checkpoint.
    pub fn stop_time(&self) -> Duration {
        let now = self.now();
        self.end_grant_if_stopped(now);
        self.guards.stop_time_left(self.id, now)
    }

    /// Waits until this instance begins to give up the key. Finish or cancel the work within
    /// [`stop_time`](Self::stop_time).
    ///
    /// This happens when the key moves to a new instance, when this instance drains or leaves, and
    /// when its lease is about to end because no majority answers.
    ///
    /// Needs a tokio runtime with time enabled. Cancel safe.
    pub async fn lost(&self) {
        loop {
            let revoked = self.guards.revoked.notified();
            let left = self.time_left();
            if left.is_zero() {
                return;
            }
            tokio::select! {
                biased;
                () = revoked => {}
                () = self.grants.closed() => {}
                // Wake at least once per interval. Timers stop during a system suspend, so a single
                // long sleep could overshoot the lease.
                () = sleep(left.min(self.check_interval)) => {}
            }
        }
    }

    fn time_left(&self) -> Duration {
        let now = self.now();
        self.end_grant_if_stopped(now);
        self.guards.time_left(self.id, now)
    }

    /// Ends the grant on behalf of a node that has stopped, and so cannot end it.
    fn end_grant_if_stopped(&self, now: Instant) {
        if self.grants.is_closed() {
            self.guards.set_grant(None, now);
        }
    }

    fn now(&self) -> Instant {
        self.cluster.channels().clock.now()
    }
}

impl Drop for KeyGuard {
    fn drop(&mut self) {
        if self.guards.remove(self.id) {
            _ = self.cluster.channels().releases.send(Release::KeyGuard);
        }
    }
}
