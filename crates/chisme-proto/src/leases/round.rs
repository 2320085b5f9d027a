//! The context and outbox for one step of an election or sharding.

use std::collections::VecDeque;

use rand::rngs::ChaCha8Rng;

use crate::types::NameHash;
use crate::wire::LeaseMessage;
use crate::{Handover, Instant, LeaseTime, Term};

/// The number of times a release is sent, since releases are not acknowledged. If every copy is
/// lost, the promise simply expires.
const RELEASE_COPIES: usize = 3;

pub(super) struct Round<'a> {
    pub(super) now: Instant,
    pub(super) unix_millis: u64,
    /// Higher terms come from a broken clock, and would spoil the fencing token for years.
    pub(super) max_term: Term,
    /// This candidacy's configured lease.
    pub(super) lease: LeaseTime,
    /// Whether this candidacy has waited long enough to vote (rule 2).
    pub(super) is_voting: bool,
    /// Whether this instance may send its claim. If split brain is allowed, a second instance needs
    /// its own vote, so the keys that it claimed during its first wait would have no owner.
    pub(super) may_claim: bool,
    /// The participants to contact, including this node. An inaccurate list cannot affect safety.
    pub(super) voters: &'a [NameHash],
    pub(super) majority: usize,
    pub(super) rng: &'a mut ChaCha8Rng,
    pub(super) outbox: VecDeque<(NameHash, LeaseMessage)>,
    /// The keys that the application must yield after this step.
    pub(super) handover: Option<Handover>,
}

/// A vote or roster that this node has received. Its lease is measured from the request, because
/// the reply may have been delayed arbitrarily.
#[derive(Clone, Copy, Debug)]
pub(super) struct VoteLease {
    pub(super) requested: Instant,
    /// The shorter lease of holder and voter.
    pub(super) lease: LeaseTime,
}

impl VoteLease {
    pub(super) fn end(self) -> Instant {
        self.requested + (self.lease.length() - self.lease.drift_margin())
    }

    pub(super) fn needs_renewal(self, now: Instant) -> bool {
        now - self.requested >= self.lease.renewal_age()
    }
}

impl Round<'_> {
    pub(super) fn send(&mut self, to: NameHash, message: LeaseMessage) {
        self.outbox.push_back((to, message));
    }

    pub(super) fn release(&mut self, message: &LeaseMessage) {
        for voter in self.voters.repeat(RELEASE_COPIES) {
            self.send(voter, message.clone());
        }
    }

    /// Returns the expiry time of a command issued now. A command is valid for two command
    /// intervals, in case the next one is late.
    pub(super) fn command_expiry(&self) -> Instant {
        self.now + 2 * self.lease.command_interval()
    }

    /// Returns when a grant that rests on these votes ends, or `None` if they are no majority. A
    /// majority outlasts the grant by this candidacy's stop time.
    pub(super) fn grant_end(&self, votes: impl IntoIterator<Item = VoteLease>) -> Option<Instant> {
        let mut ends: Vec<Instant> = votes.into_iter().map(VoteLease::end).collect();
        let spare_votes = ends.len().checked_sub(self.majority)?;
        let (_, majority_end, _) = ends.select_nth_unstable(spare_votes);
        Some(majority_end.before(self.lease.stop_time()))
    }
}
