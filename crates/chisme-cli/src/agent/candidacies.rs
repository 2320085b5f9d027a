//! Runs leader election candidacies on behalf of client programs, as long as they renew their leases.

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock, Weak};

use chisme::{ChangeError, Cluster, CoordinationError, Leader, RecordError};
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until};

use crate::api::leaders::{CANDIDACY_TTL, Role};

/// The maximum number of jobs that one agent is a candidate for.
const MAX_CANDIDACIES: usize = 64;

pub(crate) struct Candidacies {
    cluster: Cluster,
    state: Mutex<State>,
    /// Where elections run, whichever thread starts them.
    runtime: Handle,
}

#[derive(Default)]
struct State {
    by_job: BTreeMap<String, Candidacy>,
    is_closed: bool,
    /// Each candidacy has a receiver, so this is closed when all have ended.
    open: watch::Sender<()>,
}

/// Dropping it resigns.
struct Candidacy {
    owner: String,
    expiry: Instant,
    outcome: Arc<OnceLock<Result<Leader, CoordinationError>>>,
    tasks: JoinSet<()>,
    _open: watch::Receiver<()>,
}

/// Why a program is no candidate.
#[derive(Debug, thiserror::Error)]
pub(crate) enum CandidacyError {
    #[error("another program on this agent is already a candidate for {0}")]
    Held(String),
    #[error("an agent can be a candidate for at most {MAX_CANDIDACIES} jobs")]
    TooMany,
    #[error("the agent is leaving its cluster")]
    Closed,
    #[error(transparent)]
    Election(#[from] CoordinationError),
}

impl CandidacyError {
    /// Returns whether the same request may succeed later. The last candidacy may still be ending, for example.
    pub(crate) const fn is_temporary(&self) -> bool {
        use ChangeError::{Record, Stopped};
        matches!(
            self,
            Self::Closed
                | Self::Election(CoordinationError::Change(
                    Stopped(_) | Record(RecordError::AlreadyRegistered(_))
                ))
        )
    }
}

impl Candidacies {
    /// Returns an empty set. Its elections run on the current runtime.
    pub(crate) fn new(cluster: Cluster) -> Arc<Self> {
        Arc::new(Self { cluster, state: Mutex::default(), runtime: Handle::current() })
    }

    /// Begins the candidacy of a program, or renews its lease.
    pub(crate) fn renew(
        self: &Arc<Self>,
        job: &str,
        max_candidates: usize,
        owner: &str,
    ) -> Result<Role, CandidacyError> {
        let mut state = self.state.lock();
        if state.is_closed {
            return Err(CandidacyError::Closed);
        }
        let Some(candidacy) = state.by_job.get_mut(job) else {
            if state.by_job.len() >= MAX_CANDIDACIES {
                return Err(CandidacyError::TooMany);
            }
            let candidacy = self.begin(job, max_candidates, owner, state.open.subscribe());
            state.by_job.insert(job.to_owned(), candidacy);
            return Ok(Role::Waiting);
        };
        if candidacy.owner != owner {
            return Err(CandidacyError::Held(job.to_owned()));
        }
        candidacy.expiry = Instant::now() + CANDIDACY_TTL;
        match candidacy.outcome.get() {
            None => Ok(Role::Waiting),
            Some(Ok(leader)) if leader.is_held() => Ok(Role::Leading),
            Some(Ok(_)) => Ok(Role::Deposed),
            Some(Err(error)) => {
                let error = error.clone();
                state.by_job.remove(job);
                Err(error.into())
            }
        }
    }

    /// Ends the candidacy of a program, if it has one. The next candidate takes over at once.
    pub(crate) async fn resign(&self, job: &str, owner: &str) {
        let removed = {
            let by_job = &mut self.state.lock().by_job;
            let is_owner = by_job.get(job).is_some_and(|known| known.owner == owner);
            if is_owner { by_job.remove(job) } else { None }
        };
        if let Some(mut candidacy) = removed {
            // Then the program can begin its next candidacy at once.
            candidacy.tasks.shutdown().await;
        }
    }

    /// Leaves the cluster once the programs that lead have stopped. Successors begin as soon as they hear of the leave.
    pub(crate) async fn close_and_leave(&self) {
        let open = {
            let mut state = self.state.lock();
            state.is_closed = true;
            state.by_job.retain(|_, candidacy| candidacy.outcome.get().is_some());
            state.open.clone()
        };
        open.closed().await;
        self.cluster.leave().await;
    }

    fn begin(
        self: &Arc<Self>,
        job: &str,
        max_candidates: usize,
        owner: &str,
        open: watch::Receiver<()>,
    ) -> Candidacy {
        let outcome = Arc::new(OnceLock::new());
        let expiry = Instant::now() + CANDIDACY_TTL;
        let mut tasks = JoinSet::new();
        let (cluster, name, slot) = (self.cluster.clone(), job.to_owned(), Arc::clone(&outcome));
        let election = async move { _ = slot.set(cluster.lead(&name, max_candidates).await) };
        tasks.spawn_on(election, &self.runtime);
        tasks.spawn_on(expire(Arc::downgrade(self), job.to_owned(), expiry), &self.runtime);
        Candidacy { owner: owner.to_owned(), expiry, outcome, tasks, _open: open }
    }
}

/// Ends a candidacy when its lease has expired.
async fn expire(candidacies: Weak<Candidacies>, job: String, mut expiry: Instant) {
    loop {
        sleep_until(expiry).await;
        let Some(candidacies) = candidacies.upgrade() else { return };
        let by_job = &mut candidacies.state.lock().by_job;
        let Some(candidacy) = by_job.get(&job) else { return };
        expiry = candidacy.expiry;
        if expiry <= Instant::now() {
            tracing::warn!("the lease of the candidate for {job} has expired: resigning");
            by_job.remove(&job);
            return;
        }
    }
}
