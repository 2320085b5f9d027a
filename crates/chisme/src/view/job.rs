//! The cluster's leader elections, based on gossiped records.

use std::collections::BTreeMap;
use std::time::{Duration, SystemTime};

use chisme_proto::{MemberState, NodeName, Participant, QuorumConflict, Subject, Term};

use super::member::Member;
use super::snapshot::Snapshot;

/// How far a term may be ahead of this node's clock before it is reported. This exceeds the skew of
/// synchronised clocks.
const MAX_TERM_SKEW: Duration = Duration::from_secs(60);

/// The election for one job, as one node sees it.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Job {
    /// The name that was given to [`Cluster::lead`](crate::Cluster::lead).
    pub name: String,
    /// The member with the highest term among those that are up and announce that they lead.
    pub leader: Option<NodeName>,
    /// The term of that leader.
    pub term: Option<Term>,
    /// The candidates that are up: the leader, and then the others by name.
    pub candidates: Vec<NodeName>,
    /// How many candidates can vote. This excludes those that are suspected or busy, and those that
    /// still wait for their first lease to pass.
    pub voters: usize,
    /// How many votes a leader needs, including its own.
    pub majority: usize,
    /// The longest lease that a candidate is configured with.
    pub lease: Duration,
    /// What an operator should look into. Empty if no problem is known.
    pub problems: Vec<JobProblem>,
}

/// A problem with the election for a [`Job`].
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum JobProblem {
    /// The candidates are too few or too many, or their settings differ.
    #[error(transparent)]
    Quorum(QuorumConflict),
    /// Two responsive members announce that they lead. Gossip can show this briefly after a
    /// handover.
    #[error(
        "{0} and {1} both announce that they lead: if this lasts, check that no more candidates run than their configured maximum"
    )]
    TwoLeaders(NodeName, NodeName),
    /// The leader's term is ahead of this node's clock by this much, which is over a minute.
    #[error(
        "the term lies {} s in the future: unless this host's clock is behind, see \"Reset the store after a wrong clock\" in the book",
        .0.as_secs()
    )]
    FutureTerm(Duration),
}

struct Candidate<'a> {
    member: &'a Member,
    announced: Participant,
}

impl Candidate<'_> {
    fn is_responsive(&self) -> bool {
        self.member.state == MemberState::Alive && !self.member.is_busy
    }
}

impl Job {
    /// Returns the jobs that have candidates, sorted by name.
    pub(crate) fn all(snapshot: &Snapshot, now: SystemTime) -> Vec<Self> {
        let mut by_name: BTreeMap<&str, Vec<Candidate<'_>>> = BTreeMap::new();
        for member in snapshot.members() {
            for (subject, &announced) in member.record.candidacies() {
                if let Subject::Job(name) = subject {
                    by_name.entry(name).or_default().push(Candidate { member, announced });
                }
            }
        }
        let mut jobs = Vec::new();
        for (name, candidates) in by_name {
            let proved = snapshot.local().context.excess(&Subject::Job(name.to_owned()));
            jobs.push(Self::new(name, &candidates, proved, now));
        }
        jobs
    }

    fn new(name: &str, candidates: &[Candidate<'_>], proved: usize, now: SystemTime) -> Self {
        let all: Vec<Participant> = candidates.iter().map(|one| one.announced).collect();
        let term = all.iter().filter_map(|one| one.term).max();
        let leader = candidates.iter().find(|one| term.is_some() && one.announced.term == term);
        let leader = leader.map(|one| one.member.name.clone());
        let mut names: Vec<NodeName> =
            candidates.iter().map(|one| one.member.name.clone()).collect();
        names.sort_by_key(|name| (Some(name) != leader.as_ref(), name.clone()));
        let voters = candidates.iter().filter(|one| one.is_responsive() && one.announced.is_voting);

        let conflicts = Participant::conflicts(&all, proved);
        let mut problems: Vec<JobProblem> = conflicts.into_iter().map(JobProblem::Quorum).collect();
        problems.extend(two_leaders(candidates));
        problems.extend(term.and_then(|term| future_term(term, now)));
        Self {
            name: name.to_owned(),
            leader,
            term,
            candidates: names,
            voters: voters.count(),
            majority: Participant::majority(&all, proved),
            lease: all.iter().map(|one| one.lease.length()).max().unwrap_or_default(),
            problems,
        }
    }
}

fn two_leaders(candidates: &[Candidate<'_>]) -> Option<JobProblem> {
    // A leader that has crashed or is frozen cannot take back its announcement.
    let mut leaders =
        candidates.iter().filter(|one| one.is_responsive() && one.announced.term.is_some());
    let first = leaders.next()?;
    let second = leaders.next()?;
    Some(JobProblem::TwoLeaders(first.member.name.clone(), second.member.name.clone()))
}

fn future_term(term: Term, now: SystemTime) -> Option<JobProblem> {
    let today = now.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
    let ahead = Duration::from_micros(term.get()).saturating_sub(today);
    (ahead > MAX_TERM_SKEW).then_some(JobProblem::FutureTerm(ahead))
}
