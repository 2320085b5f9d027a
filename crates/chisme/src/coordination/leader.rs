//! Leader election: runs a job on one node at a time.

use std::collections::BTreeSet;

use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until};

use super::bound::{self, BoundConflict, COUNTED_KEY, CoordinationError};
use super::candidate::{self, PREFIX};
use super::election::Election;
use crate::view::latest;
use crate::{ChangeError, Cluster, NodeName, Registration, Service, ServiceStatus, Stopped};

impl Cluster {
    /// Makes this node a candidate for a job, and waits until it is the leader.
    ///
    /// `max_candidates` is the maximum number of candidates that can run at once, including extra
    /// ones during a rollout. The leader needs responses from a majority of that number: 2 of 3, or
    /// 3 of 4 or 5. Members that are not candidates do not count.
    ///
    /// ```no_run
    /// # async fn send_invoices() {}
    /// # async fn run(cluster: chisme::Cluster) -> Result<(), chisme::CoordinationError> {
    /// loop {
    ///     let mut leader = cluster.lead("invoices", 3).await?;
    ///     tokio::select! {
    ///         biased;
    ///         () = leader.lost() => {}
    ///         () = send_invoices() => {}
    ///     }
    /// }
    /// # }
    /// ```
    ///
    /// Candidates lead in the order in which they reached a majority, and no sooner than 5 s after
    /// reaching it. So a candidate that restarts or returns from a partition does not preempt the
    /// leader. See [`Leader`] for the guarantees.
    ///
    /// Each candidate registers the service `leader/JOB`, whose only running instance is the
    /// leader. Dropping the future withdraws the candidacy.
    ///
    /// The election runs as a task on the current runtime, so blocking the runtime for a second may
    /// cost the leadership. While the runtime stays blocked and the node keeps running, no other
    /// candidate takes over.
    ///
    /// # Errors
    /// [`CoordinationError`] if `job` is not a valid service name, if `max_candidates` is out of
    /// range, if this node is already a candidate for the job, or if the node stops.
    pub async fn lead(
        &self,
        job: &str,
        max_candidates: usize,
    ) -> Result<Leader, CoordinationError> {
        let service = Service::new(&format!("{PREFIX}{job}"), 0).status(ServiceStatus::Starting);
        let service = bound::with_bound(service, max_candidates)?;
        let registration = self.register(service.clone()).await?;
        let (sender, mut term) = latest::channel(None);
        let mut task = JoinSet::new();
        task.spawn(Election::new(self.clone(), service).run(registration.editor(), sender));
        while term.get_and_mark().is_none() {
            if term.changed().await.is_err() {
                let error = task.join_next().await.and_then(Result::ok);
                return Err(error.unwrap_or(Stopped.into()).into());
            }
        }
        Ok(Leader { cluster: self.clone(), term, registration, _task: task })
    }

    /// Returns the jobs that have candidates in this node's view, sorted by name. Does not block.
    pub fn jobs(&self) -> Vec<Job> {
        let snapshot = self.snapshot();
        let mut names = BTreeSet::new();
        for member in snapshot.members() {
            names.extend(member.record.services.values().filter_map(Job::name_of));
        }
        let mut jobs = Vec::new();
        for name in names {
            let mut line = bound::participants(&snapshot, &format!("{PREFIX}{name}"));
            line.sort_by_key(|one| candidate::place(one).map_or(u64::MAX, |(ticket, _)| ticket.0));
            let counted = bound::numbers(&line, COUNTED_KEY).pop_last().unwrap_or(0);
            jobs.push(Job {
                name: name.to_owned(),
                leader: line
                    .iter()
                    .rfind(|one| candidate::leads(one))
                    .map(|one| one.member.name.clone()),
                majority: bound::largest(&line).max(counted) / 2 + 1,
                conflict: bound::conflict(&line),
                candidates: line.into_iter().map(|one| one.member.name).collect(),
            });
        }
        jobs
    }
}

/// A guard for one leadership term. Returned by [`Cluster::lead`].
///
/// Drop the guard when the work has stopped, and the next candidate takes over immediately. The
/// guard keeps the node running.
///
/// The term ends when no majority has responded for 2 s. A successor waits until this guard is
/// dropped, or for 2.5 s after it sees this node down, or for 0.5 s after this node has left. So
/// stop the work within half a second of [`lost`](Self::lost). Do not end a term with
/// [`Cluster::deregister`]: the successor would not wait.
///
/// **Leadership is a hint, not a lock.** A process can freeze between its check and its next write,
/// and outlive its term. If two leaders would cause harm, your store must reject the older one with
/// a fencing token, as in the `singleton` example. See the book's page "Guarantees".
#[derive(Debug)]
#[must_use = "the node resigns when this is dropped"]
pub struct Leader {
    cluster: Cluster,
    /// The end of the term, which moves with the lease.
    term: latest::Receiver<Option<Instant>>,
    registration: Registration,
    _task: JoinSet<ChangeError>,
}

impl Leader {
    /// Returns whether this node is still the leader. Once false, it stays false. Does not block.
    pub fn is_held(&self) -> bool {
        // A node that begins to leave has no services any more.
        let is_registered = self.cluster.record().services.contains_key(self.registration.id());
        is_registered && self.term.get().is_some_and(|end| Instant::now() < end)
    }

    /// Waits until this node loses the leadership. Cancel safe.
    pub async fn lost(&mut self) {
        let mut leaders = self.cluster.watch(self.registration.id());
        while let Some(end) = self.term.get_and_mark()
            && self.is_held()
        {
            tokio::select! {
                biased;
                Ok(()) = self.term.changed() => {}
                Some(_) = leaders.next() => {}
                () = sleep_until(end) => {}
            }
        }
    }
}

/// The election for one job, as one node sees it.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Job {
    /// The name that was given to [`Cluster::lead`].
    pub name: String,
    /// The member that most recently announced itself as the leader, if it is up.
    pub leader: Option<NodeName>,
    /// The candidates that are up, in the order in which they would lead.
    pub candidates: Vec<NodeName>,
    /// How many candidates a leader needs, itself included.
    pub majority: usize,
    /// The misconfiguration of `max_candidates`, if any.
    pub conflict: Option<BoundConflict>,
}

impl Job {
    /// Returns the job name, if this service represents a candidate.
    pub fn name_of(service: &Service) -> Option<&str> {
        service.name.strip_prefix(PREFIX)
    }
}
