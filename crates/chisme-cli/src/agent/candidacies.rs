//! Runs leader election candidacies on behalf of client programs, which must keep renewing them.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use chisme::{
    Candidacy, CandidacyError, ChangeError, Cluster, CoordinationError, Leader, Quorum, Stopped,
};
use chisme_proto::LeaseTime;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until, timeout};

use super::desired::check::Health;
use crate::api::leaders::{CandidacyRequest, Role, millis};

pub(crate) struct Candidacies {
    cluster: Cluster,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// The candidate for each job. Bounded by the node's limit on candidacies.
    by_job: BTreeMap<String, Client>,
    is_closed: bool,
    /// Each `Client` holds a receiver, so the channel closes when the last client is dropped.
    open: watch::Sender<()>,
}

/// A program that is a candidate for a job. Dropping this value lets another candidate be elected,
/// so drop it only after the program has stopped working or the node has stopped.
struct Client {
    holder: String,
    quorum: Quorum,
    lease: LeaseTime,
    /// When the candidacy expires unless renewed. The program will have stopped working by then.
    expiry: Instant,
    term: Option<CurrentTerm>,
    candidacy: Arc<Candidacy>,
    _expiry_task: JoinSet<()>,
    _open: watch::Receiver<()>,
}

/// A term that the program has not yet resigned from, even if the term has expired.
struct CurrentTerm {
    leader: Leader,
    health: ServiceHealth,
}

/// The health of the program's service during one term.
#[derive(Clone, Copy, PartialEq, Eq)]
enum ServiceHealth {
    /// The checks were already failing before this term started the program, and have not recovered
    /// yet.
    StillFailing,
    /// The checks are passing or still starting, or the program has no checks.
    NotFailing,
    HasFailed,
}

/// The reason a candidacy could not be started or renewed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum RenewError {
    #[error("another program on this agent is already a candidate for {0}")]
    Held(String),
    #[error("max_candidates and lease cannot change during a candidacy: end the candidacy first")]
    Changed,
    #[error("the agent is leaving its cluster")]
    Closed,
    #[error(transparent)]
    Election(#[from] CoordinationError),
}

impl RenewError {
    /// Returns whether a retry may succeed, for example once the previous candidacy has ended.
    pub(crate) const fn is_temporary(&self) -> bool {
        use CandidacyError::{AlreadyCandidate, Leaving};
        matches!(
            self,
            Self::Closed
                | Self::Election(
                    CoordinationError::Change(ChangeError::Stopped(_))
                        | CoordinationError::Candidacy(AlreadyCandidate(_) | Leaving)
                )
        )
    }
}

impl Candidacies {
    pub(crate) fn new(cluster: Cluster) -> Arc<Self> {
        Arc::new(Self { cluster, state: Mutex::default() })
    }

    /// Starts or renews a program's candidacy. `service` is the health of the program's service.
    ///
    /// The node campaigns only while this call is pending, so campaigning stops soon after the
    /// program hangs.
    pub(crate) async fn renew(
        self: &Arc<Self>,
        job: &str,
        holder: &str,
        request: &CandidacyRequest,
        service: Option<Health>,
    ) -> Result<Role, RenewError> {
        let length = request.lease.unwrap_or(LeaseTime::DEFAULT.length());
        let lease = LeaseTime::new(length).ok_or(CoordinationError::Lease(length))?;
        let quorum = Quorum::new(request.max_candidates).lease(length);
        if self.state.lock().client(job, holder)?.is_none() {
            self.begin(job, holder, quorum, lease).await?;
        }
        let (candidacy, wait) = {
            let mut state = self.state.lock();
            let Some(client) = state.client(job, holder)? else { return Ok(Role::Waiting) };
            if client.quorum != quorum {
                return Err(RenewError::Changed);
            }
            let role = client.renew(service);
            if role != Role::Waiting {
                return Ok(role);
            }
            (Arc::clone(&client.candidacy), client.lease.command_interval())
        };
        let Ok(elected) = timeout(wait, candidacy.elected()).await else {
            return Ok(Role::Waiting);
        };
        let leader = elected.map_err(|Stopped| RenewError::Closed)?;
        let mut state = self.state.lock();
        // Look the client up again because it may have resigned while we were waiting.
        let Some(client) = state.client(job, holder)? else { return Ok(Role::Waiting) };
        client.term = Some(CurrentTerm { leader, health: ServiceHealth::StillFailing });
        Ok(client.renew(service))
    }

    async fn begin(
        self: &Arc<Self>,
        job: &str,
        holder: &str,
        quorum: Quorum,
        lease: LeaseTime,
    ) -> Result<(), RenewError> {
        let candidacy = Arc::new(self.cluster.candidacy(job, quorum).await?);

        let mut state = self.state.lock();
        if state.is_closed {
            return Err(RenewError::Closed);
        }
        let expiry = Instant::now() + idle_timeout(lease);
        let mut expiry_task = JoinSet::new();
        expiry_task.spawn(expire(Arc::downgrade(self), job.to_owned(), expiry));
        let client = Client {
            holder: holder.to_owned(),
            quorum,
            lease,
            expiry,
            term: None,
            candidacy,
            _expiry_task: expiry_task,
            _open: state.open.subscribe(),
        };
        state.by_job.insert(job.to_owned(), client);
        Ok(())
    }

    /// Resigns from the given term, or ends the whole candidacy if `term` is `None`. Another
    /// candidate can take over immediately.
    pub(crate) fn resign(&self, job: &str, holder: &str, term: Option<u64>) {
        let mut state = self.state.lock();
        let is_closed = state.is_closed;
        let Some(client) = state.by_job.get_mut(job) else { return };
        if client.holder != holder {
            return;
        }
        client.term.take_if(|current| Some(current.leader.term().get()) == term);
        if term.is_none() || (is_closed && client.term.is_none()) {
            state.by_job.remove(job);
        }
    }

    /// Refuses further renewals, waits for all leading programs to stop, and leaves the cluster.
    /// The programs must stop first, because a successor takes over shortly after the node leaves.
    pub(crate) async fn close_and_leave(&self) {
        let open = {
            let mut state = self.state.lock();
            state.is_closed = true;
            state.by_job.retain(|_, client| client.term.is_some());
            state.open.clone()
        };
        open.closed().await;
        self.cluster.leave().await;
    }
}

impl State {
    /// Returns `holder`'s candidacy for `job`, or `None` if the job has no candidate on this agent.
    fn client(&mut self, job: &str, holder: &str) -> Result<Option<&mut Client>, RenewError> {
        if self.is_closed {
            return Err(RenewError::Closed);
        }
        match self.by_job.get_mut(job) {
            Some(client) if client.holder != holder => Err(RenewError::Held(job.to_owned())),
            client => Ok(client),
        }
    }
}

impl Client {
    /// Renews the candidacy and returns the program's role. If the program is the leader, its
    /// candidacy does not expire before its permission to work does.
    fn renew(&mut self, service: Option<Health>) -> Role {
        self.keep_for(idle_timeout(self.lease));
        let Some(current) = &mut self.term else { return Role::Waiting };
        current.health = current.health.after(service);
        let term = current.leader.term().get();
        let time_left = current.leader.time_left();
        let stop_time = current.leader.stop_time();
        let has_failed = current.health == ServiceHealth::HasFailed;
        self.keep_for(time_left + stop_time);
        if time_left.is_zero() {
            return Role::Deposed { term, reason: "this node cannot reach a majority".to_owned() };
        }
        if has_failed {
            return Role::Deposed { term, reason: "the health check has failed".to_owned() };
        }
        Role::Leading { term, time_left_ms: millis(time_left), stop_time_ms: millis(stop_time) }
    }

    fn keep_for(&mut self, time: Duration) {
        self.expiry = self.expiry.max(Instant::now() + time);
    }
}

impl ServiceHealth {
    const fn after(self, health: Option<Health>) -> Self {
        match (self, health) {
            (Self::HasFailed, _) | (Self::NotFailing, Some(Health::Critical)) => Self::HasFailed,
            (Self::StillFailing, Some(Health::Critical)) => Self::StillFailing,
            _ => Self::NotFailing,
        }
    }
}

/// Returns how long a waiting candidate is kept after its last request. The timeout is capped at
/// the default lease length, because a restarted program has to wait for its old candidacy to
/// expire.
fn idle_timeout(lease: LeaseTime) -> Duration {
    lease.min(LeaseTime::DEFAULT).length()
}

/// Ends a candidacy that its program has stopped renewing.
async fn expire(candidacies: Weak<Candidacies>, job: String, mut expiry: Instant) {
    loop {
        sleep_until(expiry).await;
        let Some(candidacies) = candidacies.upgrade() else { return };
        let by_job = &mut candidacies.state.lock().by_job;
        let Some(client) = by_job.get_mut(&job) else { return };
        if expiry.elapsed() > client.lease.command_interval() {
            // The timer fired late, so the agent was paused. Extend the candidacy because renewal
            // requests may still be queued.
            client.keep_for(idle_timeout(client.lease));
        }
        expiry = client.expiry;
        if expiry <= Instant::now() {
            tracing::warn!("the lease of the candidate for {job} has expired: resigning");
            by_job.remove(&job);
            return;
        }
    }
}
