//! The body of a Lease datagram: a request for a vote, its answer, or a release.

use bincode::{BorrowDecode, Encode};

use crate::{Claim, ClaimId, Instant, LeaseTime, Subject, Term};

/// The maximum number of claims that a voter lists. Claims of crashed instances stay for one lease,
/// beside those of their replacements.
pub(crate) const MAX_CLAIMS: usize = 2 * crate::MAX_PARTICIPANTS;

/// The maximum number of claims in one datagram. With the longest names, they fit the shortest one.
pub(crate) const CLAIMS_PER_PAGE: usize = 12;

#[derive(Clone, Debug, PartialEq, Eq, Encode, BorrowDecode)]
#[bincode(crate = "crate::wire::codec")]
pub(crate) struct LeaseBody {
    pub(crate) subject: Subject,
    /// The lease that the sender uses. A receiver with a shorter lease adopts it.
    pub(crate) lease: LeaseTime,
    pub(crate) message: LeaseMessage,
}

/// A message of the election for a job (votes and terms), or about keys (rosters and claims).
#[derive(Clone, Debug, PartialEq, Eq, Encode, BorrowDecode)]
#[bincode(crate = "crate::wire::codec")]
pub(crate) enum LeaseMessage {
    VoteRequest(VoteRequest),
    Vote(Vote),
    ReleaseTerm(ReleaseTerm),
    RosterRequest(RosterRequest),
    RosterPage(RosterPage),
    ReleaseClaim(ClaimId),
}

/// The random id of a candidacy, to which voters make their promise.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, BorrowDecode)]
#[bincode(crate = "crate::wire::codec")]
pub(crate) struct Holder(pub(crate) u64);

#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, BorrowDecode)]
#[bincode(crate = "crate::wire::codec")]
pub(crate) struct VoteRequest {
    pub(crate) holder: Holder,
    pub(crate) purpose: Purpose,
    /// By the clock of the sender, who gets it back with the answer.
    pub(crate) sent: Instant,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, BorrowDecode)]
#[bincode(crate = "crate::wire::codec")]
pub(crate) enum Purpose {
    /// Asks whether the voter is free, and does not bind it. This is Raft's pre-vote.
    Poll,
    Elect(Term),
    Renew(Term),
}

/// Answers a [`VoteRequest`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, BorrowDecode)]
#[bincode(crate = "crate::wire::codec")]
pub(crate) struct Vote {
    pub(crate) purpose: Purpose,
    pub(crate) sent: Instant,
    pub(crate) is_granted: bool,
    /// The highest term that the voter has voted for.
    pub(crate) highest_term: Term,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, BorrowDecode)]
#[bincode(crate = "crate::wire::codec")]
pub(crate) struct ReleaseTerm {
    pub(crate) holder: Holder,
    pub(crate) term: Term,
    pub(crate) work: Work,
}

/// The state of the work of a term that has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, BorrowDecode)]
#[bincode(crate = "crate::wire::codec")]
pub(crate) enum Work {
    Stopped,
    /// It stops within the stop time.
    Stopping,
}

/// Asks a voter for its roster: the claims that hold its promise.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, BorrowDecode)]
#[bincode(crate = "crate::wire::codec")]
pub(crate) struct RosterRequest {
    /// The claim that the voter should list for one more lease.
    pub(crate) claim: Option<Claim>,
    /// The roster that the sender has from this voter.
    pub(crate) known: RosterDigest,
    pub(crate) sent: Instant,
}

/// Answers a [`RosterRequest`], together with the other pages of the same digest.
#[derive(Clone, Debug, PartialEq, Eq, Encode, BorrowDecode)]
#[bincode(crate = "crate::wire::codec")]
pub(crate) struct RosterPage {
    pub(crate) sent: Instant,
    /// The claim of the request, if the voter has listed it for a whole lease.
    pub(crate) settled: Option<ClaimId>,
    pub(crate) digest: RosterDigest,
    /// The number of claims on all pages.
    pub(crate) total: u16,
    /// Empty if the receiver knows this roster.
    pub(crate) claims: Vec<Claim>,
}

/// The XOR of the random ids of a roster's claims.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Encode, BorrowDecode)]
#[bincode(crate = "crate::wire::codec")]
pub(crate) struct RosterDigest(pub(crate) u64);

impl RosterDigest {
    pub(crate) fn of(claims: &[Claim]) -> Self {
        Self(claims.iter().fold(0, |digest, claim| digest ^ claim.id.0))
    }
}

impl LeaseBody {
    pub(super) fn is_valid(&self) -> bool {
        let is_within_limits = match &self.message {
            LeaseMessage::VoteRequest(VoteRequest {
                purpose: Purpose::Elect(term) | Purpose::Renew(term),
                ..
            })
            | LeaseMessage::Vote(Vote { highest_term: term, .. }) => *term <= Term::MAX,
            LeaseMessage::RosterPage(page) => {
                (page.claims.len()..=MAX_CLAIMS).contains(&page.total.into())
            }
            _ => true,
        };
        is_within_limits && self.lease.is_valid()
    }
}
