//! A candidacy whose work runs in another process. The agent holds one for each `chisme run`.

use std::time::Duration;

use chisme_proto::{CandidacyCommand, Goal, Right};

use super::participation::{Participation, Work};
use super::quorum::Quorum;
use crate::driver::LivenessCheck;
use crate::{Cluster, Error, NotReady, Stopped, Term};

/// A candidacy on behalf of another process.
///
/// It campaigns, renews and resigns only when told to. Dropping it releases nothing, because the
/// other process may still be working. Drop it before the node leaves, for the same reason.
#[derive(Debug)]
pub struct ProxyCandidacy(Participation);

/// The term that a [`ProxyCandidacy`] holds.
#[derive(Clone, Copy, Debug)]
pub struct ProxyTerm {
    /// The fencing token.
    pub term: Term,
    /// How long the term lasts without a renewal.
    pub time_left: Duration,
}

impl ProxyCandidacy {
    /// Makes the node a voter for a job, until `is_alive` returns false. The node's thread calls
    /// `is_alive` before it votes, so the call must not block.
    ///
    /// # Errors
    /// As [`Cluster::candidacy`].
    pub async fn begin(
        cluster: &Cluster,
        job: &str,
        quorum: Quorum,
        is_alive: impl Fn() -> bool + Send + Sync + 'static,
    ) -> Result<Self, Error> {
        let goal = Goal::Lead(job.to_owned());
        let liveness = LivenessCheck(Box::new(is_alive));
        Ok(Self(Participation::begin(cluster, goal, quorum, Work::ProxiedJob(liveness)).await?))
    }

    /// Returns how often to repeat [`campaign`](Self::campaign) or [`renew`](Self::renew).
    pub fn interval(&self) -> Duration {
        self.0.interval()
    }

    /// Returns how long the work may go on after a term.
    pub fn stop_time(&self) -> Duration {
        self.0.lease.stop_time()
    }

    /// Checks whether the node is ready, which a candidate must be if split brain is allowed.
    ///
    /// # Errors
    /// As [`Cluster::readiness`].
    pub fn readiness(&self) -> Result<(), NotReady> {
        self.0.cluster.readiness()
    }

    /// Asks for votes, if the job has no leader.
    pub fn campaign(&self) {
        self.0.try_send(CandidacyCommand::Campaign);
    }

    /// Asks the voters to extend a term.
    pub fn renew(&self, term: Term) {
        self.0.try_send(CandidacyCommand::Renew(term));
    }

    /// Releases a term whose work has stopped.
    pub fn resign(&self, term: Term) {
        self.0.resigner()(term);
    }

    /// Ends the candidacy and releases its votes. Its work must have stopped.
    pub fn withdraw(self) {
        self.0.withdraw();
    }

    /// Returns the current term, if the node leads.
    pub fn term(&self) -> Option<ProxyTerm> {
        let grant = self.0.grant()?;
        let Right::Lead(term) = grant.right else { return None };
        Some(ProxyTerm { term, time_left: self.0.time_left(&grant) })
    }

    /// Waits until the node leads in a term other than `known`. Cancel safe.
    ///
    /// # Errors
    /// [`Stopped`] if the node or the other process has stopped.
    pub async fn elected(&self, known: Option<Term>) -> Result<Term, Stopped> {
        let mut grants = self.0.grants.clone();
        loop {
            grants.get_and_mark();
            if let Some(ProxyTerm { term, .. }) = self.term()
                && Some(term) != known
            {
                return Ok(term);
            }
            grants.changed().await.map_err(|_| Stopped)?;
        }
    }
}
