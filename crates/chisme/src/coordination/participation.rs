//! The handle to one candidacy of the core.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use chisme_proto::{CandidacyCommand, CandidacyId, Goal, Grant, LeaseTime};
use tokio::sync::oneshot;
use tokio::time::sleep;

use super::quorum::{CoordinationError, Quorum};
use crate::driver::{Release, Request};
use crate::view::latest;
use crate::{Cluster, Stopped, Term};

/// A candidacy for a job or for keys. Dropping it withdraws the candidacy.
#[derive(Debug)]
pub(super) struct Participation {
    pub(super) cluster: Cluster,
    id: CandidacyId,
    lease: LeaseTime,
    /// Closes when the node stops or begins to leave.
    pub(super) grants: latest::Receiver<Option<Grant>>,
}

impl Participation {
    pub(super) async fn begin(
        cluster: &Cluster,
        goal: Goal,
        quorum: Quorum,
    ) -> Result<Self, CoordinationError> {
        static NEXT_ID: AtomicU64 = AtomicU64::new(0);
        let lease = LeaseTime::new(quorum.lease).ok_or(CoordinationError::Lease(quorum.lease))?;
        let id = CandidacyId(NEXT_ID.fetch_add(1, Ordering::Relaxed));
        // A call that is cancelled while it waits for room must not queue a release.
        let room = cluster.channels().requests.reserve().await.map_err(|_| Stopped)?;
        let (sender, grants) = latest::channel(None);
        // From here on, a cancelled call withdraws the candidacy.
        let participation = Self { cluster: cluster.clone(), id, lease, grants };
        let (answer, result) = oneshot::channel();
        let command = CandidacyCommand::Begin { goal, bound: quorum.bound, lease };
        room.send(Request::BeginCandidacy { id, command, grants: sender, answer });
        result.await.map_err(|_| Stopped)??;
        Ok(participation)
    }

    /// Returns the grant, if it is in force.
    pub(super) fn grant(&self) -> Option<Grant> {
        self.grants.get().filter(|grant| !self.time_left(grant).is_zero())
    }

    pub(super) fn time_left(&self, grant: &Grant) -> Duration {
        grant.until - self.cluster.channels().clock.now()
    }

    /// Returns how often the core expects a command from a candidate that wants votes.
    pub(super) fn interval(&self) -> Duration {
        self.lease.command_interval()
    }

    /// Returns a future that repeats a command until `has_ended` is set or the node stops. Spawn it
    /// on the application's runtime: if that runtime hangs or ends, the core stops asking for
    /// votes.
    pub(super) fn repeat(
        &self,
        command: CandidacyCommand,
        has_ended: Arc<AtomicBool>,
    ) -> impl Future<Output = ()> + use<> {
        let requests = self.cluster.channels().requests.clone();
        let id = self.id;
        let interval = self.interval();
        async move {
            while !has_ended.load(Ordering::SeqCst) {
                if requests.send(Request::Candidacy(id, command.clone())).await.is_err() {
                    return;
                }
                sleep(interval).await;
            }
        }
    }

    /// Returns a function that gives the votes of a term back. It does not keep the candidacy
    /// alive.
    pub(super) fn resigner(&self) -> impl Fn(Term) + use<> {
        let releases = self.cluster.channels().releases.clone();
        let id = self.id;
        move |term| _ = releases.send(Release::Term(id, term))
    }

    /// Sends a command that the caller repeats, unless the node's queue is full.
    pub(super) fn try_send(&self, command: CandidacyCommand) {
        _ = self.cluster.channels().requests.try_send(Request::Candidacy(self.id, command));
    }
}

impl Drop for Participation {
    fn drop(&mut self) {
        _ = self.cluster.channels().releases.send(Release::Candidacy(self.id));
    }
}
