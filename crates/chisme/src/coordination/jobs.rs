//! Lists the cluster's leader elections, based on gossiped records.

use std::collections::BTreeSet;
use std::time::Duration;

use chisme_proto::{Participant, Subject};

use super::quorum::participants;
use crate::{Cluster, NodeName, QuorumConflict, Snapshot, Term};

impl Cluster {
    /// Returns the jobs that have candidates in this node's view, sorted by name. Does not block.
    ///
    /// The list comes from gossip, so it lags behind. Only
    /// [`Leader::is_held`](crate::Leader::is_held) says whether this node may work.
    pub fn jobs(&self) -> Vec<Job> {
        let snapshot = self.snapshot();
        let mut subjects = BTreeSet::new();
        for member in snapshot.members() {
            subjects.extend(member.record.candidacies().keys());
        }
        subjects.retain(|subject| matches!(subject, Subject::Job(_)));
        subjects.into_iter().map(|subject| Job::of(subject, &snapshot)).collect()
    }
}

/// The election for one job, as one node sees it.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Job {
    /// The name that was given to [`Cluster::lead`].
    pub name: String,
    /// The member with the highest term among those that are up and announce that they lead.
    pub leader: Option<NodeName>,
    /// The term of that leader.
    pub term: Option<Term>,
    /// The candidates that are up: the leader, and then the others by name.
    pub candidates: Vec<NodeName>,
    /// How many votes a leader needs, including its own.
    pub majority: usize,
    /// The longest lease that a candidate uses.
    pub lease: Duration,
    /// The misconfiguration of the bound or the lease, if any.
    pub conflict: Option<QuorumConflict>,
}

impl Job {
    fn of(subject: &Subject, snapshot: &Snapshot) -> Self {
        let (members, all) = participants(snapshot, subject);
        let term = all.iter().filter_map(|one| one.term).max();
        let leader = all.iter().position(|one| one.term.is_some() && one.term == term);
        let leader = leader.map(|index| members[index].name.clone());
        let mut candidates: Vec<NodeName> = members.iter().map(|one| one.name.clone()).collect();
        candidates.sort_by_key(|name| (Some(name) != leader.as_ref(), name.clone()));
        Self {
            name: subject.name().to_owned(),
            leader,
            term,
            candidates,
            majority: Participant::majority(&all),
            lease: all.iter().map(|one| one.lease_in_use.length()).max().unwrap_or_default(),
            conflict: Participant::conflict(&all),
        }
    }
}
