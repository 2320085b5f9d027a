//! Value types for leader election and key ownership. The protocol itself is in `leases`.

use std::fmt;
use std::time::Duration;

/// The largest allowed bound on the candidates of a job.
pub const MAX_CANDIDATES: usize = 256;

/// The largest allowed bound on the instances that own a service's keys. Each of them polls all the
/// others, so the service's traffic grows with the square of their number.
pub const MAX_OWNERS: usize = 64;

/// The maximum number of jobs and sharded services in which one node takes part.
pub const MAX_CANDIDACIES: usize = 64;

/// What a majority decides.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Subject {
    /// Leadership of the named job.
    Job(String),
    /// Ownership of the named service's keys.
    Keys(String),
}

impl Subject {
    /// Returns the name of the job or service.
    pub fn name(&self) -> &str {
        match self {
            Self::Job(name) | Self::Keys(name) => name,
        }
    }

    pub(crate) const fn max_bound(&self) -> usize {
        match self {
            Self::Job(_) => MAX_CANDIDATES,
            Self::Keys(_) => MAX_OWNERS,
        }
    }
}

impl fmt::Display for Subject {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Job(name) => write!(f, "the job {name}"),
            Self::Keys(name) => write!(f, "the keys of {name}"),
        }
    }
}

/// Of how many participants a holder needs a majority.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum QuorumMode {
    /// Of this bound on the participants that run at once: from 2 to [`MAX_CANDIDATES`] for a job,
    /// and to [`MAX_OWNERS`] for keys.
    MajorityOf(usize),
    /// Of the participants that are up, so each side of a partition has its own holder.
    AllowSplitBrain,
}

impl QuorumMode {
    /// Returns the bound, unless any number of participants may run.
    pub(crate) const fn bound(self) -> Option<usize> {
        match self {
            Self::MajorityOf(bound) => Some(bound),
            Self::AllowSplitBrain => None,
        }
    }
}

/// How long a voter keeps its promise, in whole milliseconds. All other times of an election
/// derive from it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct LeaseTime(pub(crate) u16);

impl LeaseTime {
    /// The shortest lease.
    pub const MIN: Self = Self(1_000);
    /// The lease of a job that sets none.
    pub const DEFAULT: Self = Self(2_500);
    /// The longest lease.
    pub const MAX: Self = Self(60_000);

    /// Creates a lease time, or returns `None` if `length` is not between 1 s and 60 s.
    pub fn new(length: Duration) -> Option<Self> {
        let lease = Self(u16::try_from(length.as_millis()).ok()?);
        lease.is_valid().then_some(lease)
    }

    pub(crate) fn is_valid(self) -> bool {
        (Self::MIN..=Self::MAX).contains(&self)
    }

    /// Returns the length of the lease.
    pub const fn length(self) -> Duration {
        Duration::from_millis(self.0 as u64)
    }

    /// Returns the part of the lease that is kept for stopping the work: a fifth.
    pub fn stop_time(self) -> Duration {
        self.length() / 5
    }

    /// Returns whether a holder with this lease can use the votes of a voter with lease `voter`.
    ///
    /// A vote lasts for the shorter of the two leases. With less than half of the holder's lease,
    /// the holder's stop time would leave too little time for renewals.
    pub(crate) fn can_use_votes_of(self, voter: Self) -> bool {
        voter.length() >= self.length() / 2
    }

    /// Returns the safety margin that a holder deducts from its lease. The margin covers the
    /// holder's clock running 1 % slow while a voter's clock runs 1 % fast.
    pub(crate) fn drift_margin(self) -> Duration {
        self.length() / 50
    }

    /// Returns the age at which a vote is renewed: 400 ms by default.
    pub(crate) fn renewal_age(self) -> Duration {
        self.length() * 4 / 25
    }

    /// Returns how often the application confirms that it wants votes: every 200 ms by default. A
    /// longer lease does not stretch this time, so that handovers stay fast.
    pub fn command_interval(self) -> Duration {
        self.min(Self::DEFAULT).renewal_age() / 2
    }

    /// Returns the retransmission interval for unanswered requests: 100 ms by default. This allows
    /// 16 attempts per renewal, so a leader survives 30 % packet loss.
    pub(crate) fn retry_interval(self) -> Duration {
        self.command_interval() / 2
    }
}

/// The number of a leadership term, for use as a fencing token.
///
/// It is the time of the election in Unix microseconds, or one more than the highest term that a
/// voter has seen. It is less than 2^63, so `i64::from(term)` fits an SQL `BIGINT`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Term(pub(crate) u64);

impl Term {
    /// A term that is lower than any term used in an election.
    pub(crate) const ZERO: Self = Self(0);
    pub(crate) const MAX: Self = Self(i64::MAX.cast_unsigned());

    pub(crate) fn from_unix_millis(millis: u64) -> Self {
        Self(millis.saturating_mul(1_000)).min(Self::MAX)
    }

    /// Returns the term as a number.
    pub const fn get(self) -> u64 {
        self.0
    }
}

impl From<Term> for u64 {
    fn from(term: Term) -> Self {
        term.0
    }
}

impl From<Term> for i64 {
    fn from(term: Term) -> Self {
        term.0.cast_signed()
    }
}

impl fmt::Display for Term {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// A member's announcement of one of its candidacies. Peers use it to find voters, and to report
/// the state of an election.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Participant {
    /// The mode that this member was configured with.
    pub mode: QuorumMode,
    /// The lease that this member was configured with.
    pub lease: LeaseTime,
    /// Whether this member votes. A new participant first waits for one lease.
    pub is_voting: bool,
    /// The term, while this member leads.
    pub term: Option<Term>,
}

impl Participant {
    pub(crate) fn is_valid(&self) -> bool {
        self.mode.bound().is_none_or(|bound| (2..=MAX_CANDIDATES).contains(&bound))
            && self.lease.is_valid()
            && self.term <= Some(Term::MAX)
    }

    pub(crate) const fn allows_split_brain(&self) -> bool {
        matches!(self.mode, QuorumMode::AllowSplitBrain)
    }

    /// Returns how many votes a holder needs. Participants beyond the largest bound count while
    /// they are up, and so do the `proved` ones of [`Output::Excess`](crate::Output::Excess).
    pub fn majority(all: &[Self], proved: usize) -> usize {
        let largest_bound = all.iter().filter_map(|one| one.mode.bound()).max().unwrap_or(0);
        largest_bound.max(all.len()).max(proved) / 2 + 1
    }

    /// Returns what is wrong with the number and the settings of these participants.
    pub fn conflicts(all: &[Self], proved: usize) -> Vec<QuorumConflict> {
        let mut conflicts = Vec::new();
        let running = all.len();
        let majority = Self::majority(all, proved);
        if running < majority && majority > Self::majority(all, 0) {
            conflicts.push(QuorumConflict::MajorityRaised { running, proved, majority });
        } else if running < majority {
            conflicts.push(QuorumConflict::TooFew { running, majority });
        }
        let smallest = all.iter().filter_map(|one| one.mode.bound()).min();
        let largest = all.iter().filter_map(|one| one.mode.bound()).max();
        if let Some((smallest, largest)) = smallest.zip(largest) {
            if running > largest {
                conflicts.push(QuorumConflict::Exceeded { running, bound: largest });
            }
            if smallest < largest {
                conflicts.push(QuorumConflict::BoundsDiffer { smallest, largest });
            }
            if all.iter().any(Self::allows_split_brain) {
                conflicts.push(QuorumConflict::ModesDiffer { bound: largest });
            }
        }
        let shortest = all.iter().map(|one| one.lease.length()).min().unwrap_or_default();
        let longest = all.iter().map(|one| one.lease.length()).max().unwrap_or_default();
        if shortest < longest {
            conflicts.push(QuorumConflict::LeasesDiffer { shortest, longest });
        }
        conflicts
    }
}

/// A mismatch between the participants and their settings. It can leave a job without a leader or a
/// key without an owner, or allow two of them in a network partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum QuorumConflict {
    /// Too few participants are up to form a majority of the bound.
    #[error(
        "a majority needs {majority} replicas, but this node sees only {running}: start more, restore the network, or lower the maximum number of replicas if it is too high{}",
        hint_if_alone(*.running)
    )]
    #[non_exhaustive]
    TooFew {
        /// The number of participants that are up.
        running: usize,
        /// The number of votes that a holder needs.
        majority: usize,
    },
    /// More participants are up than the bound allows. A crashed participant counts as up until its
    /// failure is detected.
    #[error(
        "{running} replicas are up, but their maximum number is set to {bound}: raise the maximum, unless one of them has just crashed"
    )]
    #[non_exhaustive]
    Exceeded {
        /// The number of participants that are up.
        running: usize,
        /// The largest bound configured on any participant.
        bound: usize,
    },
    /// The participants were started with different bounds.
    #[error(
        "the replicas disagree about their maximum number, with values from {smallest} to {largest}: give all of them the same maximum"
    )]
    #[non_exhaustive]
    BoundsDiffer {
        /// The smallest bound.
        smallest: usize,
        /// The largest bound.
        largest: usize,
    },
    /// Some participants allow split brain, and others do not. Those that see each other use the
    /// largest bound.
    #[error(
        "the replicas disagree about their mode: some allow split brain, and others need a majority of {bound}; use the same mode on all of them"
    )]
    #[non_exhaustive]
    ModesDiffer {
        /// The largest bound configured on any participant.
        bound: usize,
    },
    /// The participants were started with different leases.
    #[error(
        "the replicas have leases from {shortest:?} to {longest:?}: use the same lease. To shorten it, wait {longest:?} between stopping a replica and starting it again"
    )]
    #[non_exhaustive]
    LeasesDiffer {
        /// The shortest configured lease.
        shortest: Duration,
        /// The longest configured lease.
        longest: Duration,
    },
    /// More participants have run together than the bound allows, and too few of them are up.
    #[error(
        "{proved} replicas have run together, more than their maximum, so a majority needs {majority}, but this node sees only {running}: restore the network, or forget the members that are gone for good"
    )]
    #[non_exhaustive]
    MajorityRaised {
        /// The number of participants that are up.
        running: usize,
        /// The number of participants that have run together, and are not known to have ended.
        proved: usize,
        /// The number of votes that a holder needs.
        majority: usize,
    },
}

const fn hint_if_alone(running: usize) -> &'static str {
    if running > 1 {
        return "";
    }
    ". If this service is meant to run with a single replica, and it does no harm that each side \
     of a network partition does the work, use --allow-split-brain or Quorum::allow_split_brain"
}

/// The claim of a running instance to its share of the keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub struct Claim {
    /// Distinguishes the claim from earlier claims of the same instance.
    pub id: ClaimId,
    /// Determines which keys the instance wins in rendezvous hashing.
    pub hash_seed: u64,
}

/// The random id of a [`Claim`]. It is not used again after the claim is released.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ClaimId(pub(crate) u64);
