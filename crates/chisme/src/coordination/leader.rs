//! Leader election: runs a job on one node at a time.

use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::Duration;

use chisme_proto::{CandidacyCommand, Goal, Grant, Instant, Right};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use super::participation::{Participation, Work};
use super::quorum::Quorum;
use crate::driver::Granted;
use crate::view::latest;
use crate::{Cluster, Error, Job, Stopped, Term};

/// How long a newly won term is kept for a caller to claim. The caller may be busy in another
/// branch of its `select!` loop when the election is won.
const UNCLAIMED_TERM_TIMEOUT: Duration = Duration::from_secs(2);

/// # Leader election
impl Cluster {
    /// Makes this node a candidate for a job and waits until it is the leader.
    ///
    /// With [`Quorum::majority_of`], the leader needs votes from a majority of the candidates that
    /// can run at once, including extra ones during a rollout. Members that are not candidates do
    /// not vote. If the service may run with a single replica, see [`Quorum::allow_split_brain`].
    ///
    /// ```no_run
    /// # async fn run_scheduler(_: chisme::Term) {}
    /// # async fn run(cluster: chisme::Cluster) -> Result<(), chisme::Error> {
    /// loop {
    ///     let leader = cluster.lead("invoices", chisme::Quorum::majority_of(3)).await?;
    ///     tokio::select! {
    ///         biased;
    ///         () = leader.lost() => {}
    ///         () = run_scheduler(leader.term()) => {}
    ///     }
    /// }
    /// # }
    /// ```
    ///
    /// When the work ends, the next leader starts it again. So record what is finished.
    ///
    /// A new candidacy waits for one lease, 2.5 s by default, before it votes or campaigns. It does
    /// not preempt a leader. See [`Leader`] for the guarantees.
    ///
    /// Needs a tokio runtime with time enabled.
    ///
    /// **Not cancel safe.** Dropping the future or the guard withdraws the candidacy, and the next
    /// call waits for a lease again. In a `select!` loop, use [`candidacy`](Self::candidacy).
    ///
    /// # Errors
    /// As [`candidacy`](Self::candidacy).
    pub async fn lead(&self, job: &str, quorum: Quorum) -> Result<Leader, Error> {
        Ok(self.candidacy(job, quorum).await?.elected().await?)
    }

    /// Makes this node a voter for a job. It campaigns while you wait on [`Candidacy::elected`].
    ///
    /// ```no_run
    /// # async fn next_request() {}
    /// # async fn run(cluster: chisme::Cluster) -> Result<(), chisme::Error> {
    /// let candidacy = cluster.candidacy("invoices", chisme::Quorum::majority_of(3)).await?;
    /// let leader = loop {
    ///     tokio::select! {
    ///         leader = candidacy.elected() => break leader?,
    ///         () = next_request() => {}
    ///     }
    /// };
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// `quorum` is as for [`lead`](Self::lead). Dropping the future withdraws the candidacy.
    ///
    /// Needs a tokio runtime with time enabled.
    ///
    /// # Errors
    /// [`Error`] if `job` is not a valid service name, if the bound or the lease is out
    /// of range, if this node is already a candidate for the job, or if the node stops.
    pub async fn candidacy(&self, job: &str, quorum: Quorum) -> Result<Candidacy, Error> {
        let goal = Goal::Lead(job.to_owned());
        let participation = Participation::begin(self, goal, quorum, Work::Job).await?;
        let state = Arc::default();
        let grants = participation.grants.clone();
        let mut task = JoinSet::new();
        task.spawn(resign_unclaimed_terms(grants, Arc::clone(&state), participation.resigner()));
        Ok(Candidacy { participation: Arc::new(participation), state, _task: task })
    }

    /// Returns the jobs that have candidates in this node's view, sorted by name. Does not block.
    ///
    /// The list comes from gossip, so it lags behind. Only [`Leader::is_held`] says whether this
    /// node may work.
    pub fn jobs(&self) -> Vec<Job> {
        Job::all(&self.snapshot(), self.channels().clock.wall_clock())
    }
}

/// This node's part in the election for a job. Returned by [`Cluster::candidacy`].
///
/// A candidacy votes for as long as it exists, except while your runtime is
/// [stalled](crate::Builder::watch_runtime). It campaigns only while a task waits on
/// [`elected`](Self::elected). So a candidacy that nobody waits on is a witness, which gives two
/// workers the third vote that failover needs.
///
/// The candidacy ends when this value and its [`Leader`] are dropped. It keeps the node running.
#[derive(Debug)]
#[must_use = "the node stops voting when this is dropped"]
pub struct Candidacy {
    participation: Arc<Participation>,
    state: Arc<Mutex<CampaignState>>,
    _task: JoinSet<()>,
}

/// State that persists across calls to [`Candidacy::elected`].
#[derive(Debug, Default)]
struct CampaignState {
    /// The latest term that was handed out as a [`Leader`], or that was given up because no caller
    /// claimed it.
    claimed: Option<Term>,
    /// When the last `Campaign` command was sent.
    campaigned: Option<Instant>,
}

impl CampaignState {
    /// Marks `term` as claimed. Returns false if it, or a later term, was already claimed.
    fn claim(&mut self, term: Term) -> bool {
        let was_unclaimed = self.claimed < Some(term);
        self.claimed = self.claimed.max(Some(term));
        was_unclaimed
    }
}

impl Candidacy {
    /// Waits until the node is [ready](Cluster::readiness) and this candidate can vote. Let a
    /// rollout wait for this before it stops the next candidate, or the job may lose its majority.
    ///
    /// A new candidate can vote after one lease. With [`Quorum::allow_split_brain`], that lease
    /// counts from when the node is ready. The wait does not depend on other candidates, so it also
    /// ends in the first release that has this job. Cancel safe.
    ///
    /// Replicas with a wrong cookie keep waiting, and so stop the rollout. With
    /// [`require_seeds`](crate::Builder::require_seeds), so does a replica that reaches no seed.
    ///
    /// # Errors
    /// [`Stopped`] if the node has stopped or is leaving.
    pub async fn ready(&self) -> Result<(), Stopped> {
        self.participation.ready().await
    }

    /// Returns whether [`ready`](Self::ready) would succeed now, for example to answer a startup
    /// probe. Does not block.
    pub fn is_ready(&self) -> bool {
        self.participation.is_ready()
    }

    /// Campaigns until this node is elected and returns the guard of the new term. Cancel safe.
    ///
    /// Call it again after you have dropped the guard. The candidacy has kept voting, so it does
    /// not wait for a lease again. If several tasks wait, exactly one of them gets each term.
    ///
    /// In a `select!` loop, poll it at least every 2 s, and within 70 % of the lease. A term that
    /// nobody has picked up by then is given back.
    ///
    /// Needs a tokio runtime with time enabled.
    ///
    /// # Errors
    /// [`Stopped`] if the node stops or leaves.
    pub async fn elected(&self) -> Result<Leader, Stopped> {
        let mut grants = self.participation.grants.clone();
        loop {
            grants.get_and_mark();
            if let Some(Grant { right: Right::Lead(term), stop_time, .. }) =
                self.participation.grant()
                && lock(&self.state).claim(term)
            {
                return Ok(Leader::new(Arc::clone(&self.participation), term, stop_time));
            }
            let next_command = self.campaign();
            if let Ok(Err(_)) = timeout(next_command, grants.changed()).await {
                return Err(Stopped);
            }
        }
    }

    /// Sends a `Campaign` command, at most once per interval. Returns the time until the next
    /// command is due.
    fn campaign(&self) -> Duration {
        let interval = self.participation.interval();
        let now = self.participation.cluster.channels().clock.now();
        let mut state = lock(&self.state);
        if let Some(last) = state.campaigned
            && now - last < interval
        {
            return interval - (now - last);
        }
        state.campaigned = Some(now);
        self.participation.try_send(CandidacyCommand::Campaign);
        interval
    }
}

/// Resigns any term that no caller claims within [`UNCLAIMED_TERM_TIMEOUT`]. Otherwise the job
/// would have no working leader until the lease expired.
async fn resign_unclaimed_terms(
    mut grants: latest::Receiver<Granted>,
    state: Arc<Mutex<CampaignState>>,
    resign: impl Fn(Term),
) {
    while grants.changed().await.is_ok() {
        let Some(Grant { right: Right::Lead(won), .. }) = grants.get_and_mark().grant else {
            continue;
        };
        sleep(UNCLAIMED_TERM_TIMEOUT).await;
        if lock(&state).claim(won) {
            resign(won);
        }
    }
}

fn lock(state: &Mutex<CampaignState>) -> MutexGuard<'_, CampaignState> {
    state.lock().unwrap_or_else(PoisonError::into_inner)
}

/// A guard for one leadership term. Returned by [`Cluster::lead`] and [`Candidacy::elected`].
///
/// Drop the guard when the work has stopped, and another candidate takes over immediately. The
/// guard keeps the node running.
///
/// The term ends when a majority no longer renews it, or when the node leaves. **After
/// [`lost`](Self::lost), stop the work within [`stop_time`](Self::stop_time):** a successor does
/// not wait longer.
///
/// The lease is no longer renewed if the runtime that received the guard shuts down, or while the
/// runtime that started the node is [stalled](crate::Builder::watch_runtime). A long queue of tasks
/// is no stall. But such a queue can delay the task that waits for `lost`, above all on a
/// current-thread runtime, so let each of many tasks check [`is_held`](Self::is_held) first.
///
/// A process can freeze between its check and its next write, and outlive its term. If that write
/// would cause harm, send [`term`](Self::term) with it, and let your store reject older terms. See
/// the book's pages "Leader election" and "Guarantees".
#[derive(Debug)]
#[must_use = "the node resigns when this is dropped"]
pub struct Leader {
    participation: Arc<Participation>,
    term: Term,
    stop_time: Duration,
    /// When the term ended. Set once a caller has seen that, so that a late renewal cannot revive
    /// the term.
    ended: Arc<OnceLock<Instant>>,
    _renewals: JoinSet<()>,
}

impl Leader {
    fn new(participation: Arc<Participation>, term: Term, stop_time: Duration) -> Self {
        let ended = Arc::new(OnceLock::new());
        let shared = Arc::clone(&ended);
        let has_ended = move || shared.get().is_some();
        let renewals = participation.repeat(CandidacyCommand::Renew(term), has_ended);
        Self { participation, term, stop_time, ended, _renewals: renewals }
    }

    /// Returns the number of this term, which is the fencing token.
    ///
    /// It is higher than the terms of all earlier leaders of the job, provided that the
    /// candidates' clocks agree within a third of the lease. Even with wrong clocks it is higher
    /// than the previous term, if a voter of that term helps to elect this one.
    pub const fn term(&self) -> Term {
        self.term
    }

    /// Returns whether this node is still the leader. Once false, it stays false. Does not block.
    pub fn is_held(&self) -> bool {
        !self.time_left().is_zero()
    }

    /// Returns how long the term lasts if it is not renewed again, or zero if it has ended.
    pub fn time_left(&self) -> Duration {
        let granted = self.participation.grants.get();
        let now = self.now();
        let end = match granted.last_term {
            Some((term, end)) if term == self.term => end,
            // The next term begins only after this one's stop time.
            _ => Instant::default(),
        };
        if granted.grant.is_none() || end <= now {
            self.ended.get_or_init(|| end.min(now));
        }
        if self.ended.get().is_some() { Duration::ZERO } else { end - now }
    }

    /// Returns how long the work may still go on once the term is [`lost`](Self::lost).
    ///
    /// While the term is held, this is a fifth of the lease. It counts down from the moment at
    /// which the term ended, even if this task notices that only later. **Zero means that a
    /// successor may be working already**, for example because this process was frozen. Then skip
    /// any last write, such as a checkpoint.
    pub fn stop_time(&self) -> Duration {
        if self.is_held() {
            return self.stop_time;
        }
        let ended = self.ended.get().expect("`is_held` has noted the end");
        (*ended + self.stop_time) - self.now()
    }

    fn now(&self) -> Instant {
        self.participation.cluster.channels().clock.now()
    }

    /// Waits until this node loses the leadership.
    ///
    /// Needs a tokio runtime with time enabled. Cancel safe.
    pub async fn lost(&self) {
        let participation = &self.participation;
        loop {
            let left = self.time_left();
            if left.is_zero() {
                return;
            }
            // Wake at least once per interval. Timers stop during a system suspend, so a single
            // long sleep could overshoot the lease.
            let wait = left.min(participation.interval());
            // Only the end of the candidacy cuts a term short, so renewals need not wake this task.
            // A task that the node's thread wakes is queued behind all spawned tasks.
            _ = timeout(wait, participation.grants.closed()).await;
        }
    }
}

impl Drop for Leader {
    fn drop(&mut self) {
        let resign = self.participation.resigner();
        resign(self.term);
    }
}
