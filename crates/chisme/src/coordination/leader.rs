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
    /// `max_candidates` is the most candidates that can run at once, including those that a rollout adds. The leader needs
    /// answers from a majority of that number: 2 of 3, or 3 of 4 or 5. Members that are no candidates do not count.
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
    /// Candidates lead in the order in which they reached a majority, at the earliest 5 s after that. So a candidate that
    /// restarts or returns from a partition does not take the job back. [`Leader`] says what is guaranteed.
    ///
    /// A candidate is the service `leader/JOB`, whose only running instance is the leader. Dropping the future ends the
    /// candidacy. It runs a task on the current runtime, so a runtime that is blocked for a second may cost the lead. While it
    /// stays blocked and the node runs, nobody takes over.
    ///
    /// # Errors
    /// [`CoordinationError`] if `job` is no valid service name, if `max_candidates` is out of range, if this node is a
    /// candidate for the job already, or if the node stops.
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

    /// Returns the jobs that have candidates, sorted by name, as this node sees them. It never waits.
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

/// One term of this node as the leader of a job: see [`Cluster::lead`]. Drop it when the work has stopped, and the next
/// candidate takes over at once. It keeps the node running.
///
/// The term ends when no majority has answered for 2 s. A successor waits until this guard is dropped, or for 2.5 s after it
/// has found this node down, or for 0.5 s after this node has left. So stop the work within half a second of
/// [`lost`](Self::lost). Do not end a term by [`Cluster::deregister`]: the successor would not wait.
///
/// This is a hint and not a lock. A process can freeze between its check and its next write, and outlive its term. If two
/// leaders would do harm, the store must refuse the older one by a fencing token, as in the example `singleton`.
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
    /// Returns whether this node still leads. Once it is false, it stays false. It never waits.
    pub fn is_held(&self) -> bool {
        // A node that begins to leave has no services any more.
        let is_registered = self.cluster.record().services.contains_key(self.registration.id());
        is_registered && self.term.get().is_some_and(|end| Instant::now() < end)
    }

    /// Waits until this node no longer leads. Cancel safe.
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
    /// The member that last said that it leads, if it is up.
    pub leader: Option<NodeName>,
    /// The candidates that are up, in the order in which they would lead.
    pub candidates: Vec<NodeName>,
    /// How many candidates a leader needs, itself included.
    pub majority: usize,
    /// What is wrong with the bound for the number of candidates.
    pub conflict: Option<BoundConflict>,
}

impl Job {
    /// Returns the name of the job, if this service stands for a candidate.
    pub fn name_of(service: &Service) -> Option<&str> {
        service.name.strip_prefix(PREFIX)
    }
}
