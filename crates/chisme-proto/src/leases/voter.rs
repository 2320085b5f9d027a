//! The voter side of an election. A voter promises its vote to one candidate at a time.

use crate::wire::{Holder, Purpose, ReleaseTerm, Vote, VoteRequest, Work};
use crate::{Instant, LeaseTime, Term};

#[derive(Debug)]
pub(super) struct Voter {
    /// The last promise, which may have expired.
    promise: Option<Promise>,
    highest_term: Term,
    /// The latest release, kept so that a reordered renewal cannot revive the released term.
    released: Option<(Holder, Term)>,
}

#[derive(Clone, Copy, Debug)]
struct Promise {
    holder: Holder,
    term: Term,
    until: Instant,
}

impl Voter {
    pub(super) const fn new() -> Self {
        Self { promise: None, highest_term: Term::ZERO, released: None }
    }

    /// Returns the earliest time at which this voter is free to vote for any candidate.
    pub(super) fn free_at(&self) -> Instant {
        self.promise.map(|promise| promise.until).unwrap_or_default()
    }

    /// Forgets a term that this voter granted while its clock was years ahead.
    pub(super) fn forget_terms_above(&mut self, max_term: Term) {
        if self.highest_term > max_term {
            self.highest_term = Term::ZERO;
        }
    }

    /// Grants or refuses a vote that lasts for `lease`.
    pub(super) fn answer(&mut self, request: VoteRequest, lease: LeaseTime, now: Instant) -> Vote {
        let VoteRequest { holder, purpose, sent } = request;
        let is_granted = self.may_grant(holder, purpose, now);
        if is_granted && let Purpose::Elect(term) | Purpose::Renew(term) = purpose {
            self.promise = Some(Promise { holder, term, until: now + lease.length() });
            self.highest_term = self.highest_term.max(term);
        }
        Vote { purpose, sent, is_granted, highest_term: self.highest_term }
    }

    pub(super) const fn refuse(&self, request: VoteRequest) -> Vote {
        let VoteRequest { purpose, sent, .. } = request;
        Vote { purpose, sent, is_granted: false, highest_term: self.highest_term }
    }

    fn may_grant(&self, holder: Holder, purpose: Purpose, now: Instant) -> bool {
        let binding = self.promise.filter(|promise| now < promise.until);
        if binding.is_some_and(|promise| promise.holder != holder) {
            return false;
        }
        let (Purpose::Elect(term) | Purpose::Renew(term)) = purpose else { return true };
        // Reject a delayed request from an earlier term. Granting it would let that term's release
        // cancel the current promise.
        if binding.is_some_and(|promise| term < promise.term) {
            return false;
        }
        if self.released == Some((holder, term)) {
            return false;
        }
        // A new leader needs a higher term because the term is its fencing token.
        let is_repeated = binding.is_some_and(|promise| promise.term == term);
        matches!(purpose, Purpose::Renew(_)) || is_repeated || term > self.highest_term
    }

    /// Shortens the promise for a released term. `lease` is the holder's, which sets its stop time.
    pub(super) fn release(&mut self, release: ReleaseTerm, lease: LeaseTime, now: Instant) {
        let ReleaseTerm { holder, term, work } = release;
        self.released = Some((holder, term));
        let Some(promise) = &mut self.promise else { return };
        if (promise.holder, promise.term) != (holder, term) {
            return;
        }
        let stopped = match work {
            Work::Stopped => now,
            Work::Stopping => now + lease.stop_time() + lease.drift_margin(),
        };
        promise.until = promise.until.min(stopped);
    }
}
