//! The instance side of key ownership. An instance keeps its claim on a majority of rosters, and
//! learns the other claims from them.
//!
//! Any two instances with settled claims share a voter, and so know of each other. Both compare the
//! same two scores for a key, so at most one of them wins it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use rand::RngExt;

use super::roster::Roster;
use super::round::{Round, VoteLease};
use crate::types::NameHash;
use crate::wire::{LeaseMessage, MAX_CLAIMS, RosterDigest, RosterPage, RosterRequest};
use crate::{Claim, ClaimId, Grant, Instant, LeaseTime, OwnClaim, Record, Right};

#[derive(Debug)]
pub(super) struct Sharding {
    /// The id of the instance in this node's record.
    instance: String,
    hash_seed: u64,
    /// This instance's claim, or `None` while it is not accepting requests.
    claim: Option<Claim>,
    roster: Roster,
    /// The latest complete answer from each voter.
    answers: BTreeMap<NameHash, Answer>,
    /// Partially received rosters, by voter.
    incomplete: BTreeMap<NameHash, Pages>,
    /// Released claims to filter out of stale answers, with the time at which each entry expires.
    released: BTreeMap<ClaimId, Instant>,
    /// The claims of all answers, minus the released claims. `None` after either has changed.
    merged: Option<Arc<[Claim]>>,
    next_requests: Instant,
    /// When the application's last `Campaign` command expires.
    renew_until: Instant,
}

#[derive(Debug)]
struct Answer {
    vote: VoteLease,
    settled: Option<ClaimId>,
    digest: RosterDigest,
    claims: BTreeSet<Claim>,
}

#[derive(Debug, Default)]
struct Pages {
    digest: RosterDigest,
    claims: BTreeSet<Claim>,
}

impl Answer {
    fn is_due(&self, claim: Option<Claim>, round: &Round<'_>) -> bool {
        // Poll faster while the claim is settling, because its keys have no owner until this
        // instance learns that it has settled.
        if claim.is_some_and(|claim| self.settled != Some(claim.id)) {
            return round.now - self.vote.requested >= self.vote.lease.command_interval();
        }
        self.vote.needs_renewal(round.now)
    }
}

impl Sharding {
    pub(super) fn new(instance: String, hash_seed: u64, lease: LeaseTime, now: Instant) -> Self {
        Self {
            instance,
            hash_seed,
            claim: None,
            roster: Roster::new(lease),
            answers: BTreeMap::new(),
            incomplete: BTreeMap::new(),
            released: BTreeMap::new(),
            merged: None,
            next_requests: now,
            renew_until: now,
        }
    }

    pub(super) fn grant(&mut self, round: &Round<'_>) -> Option<Grant> {
        let (own, until) = match self.claim {
            None => (OwnClaim::Absent, self.majority_until(None, round)?),
            Some(claim) => match self.majority_until(Some(claim.id), round) {
                Some(until) => (OwnClaim::Settled(claim.id), until),
                None => (OwnClaim::Settling, self.majority_until(None, round)?),
            },
        };
        let right = Right::AssignKeys { claims: self.claims(), own };
        Some(Grant { right, until, stop_time: round.lease.stop_time() })
    }

    /// Returns the time until which a majority of answers is valid. If `settled` is `Some`, an
    /// answer counts only if it reports that claim as settled.
    fn majority_until(&self, settled: Option<ClaimId>, round: &Round<'_>) -> Option<Instant> {
        let mut votes = Vec::new();
        for answer in self.answers.values() {
            if settled.is_none() || answer.settled == settled {
                votes.push(answer.vote);
            }
        }
        let until = round.grant_end(votes)?;
        (round.now < until).then_some(until)
    }

    fn claims(&mut self) -> Arc<[Claim]> {
        if let Some(merged) = &self.merged {
            return Arc::clone(merged);
        }
        let mut claims = BTreeSet::new();
        let mut digests = BTreeSet::new();
        for answer in self.answers.values() {
            // Merge each distinct roster only once, since voters usually agree.
            if digests.insert(answer.digest) {
                claims.extend(&answer.claims);
            }
        }
        claims.retain(|claim: &Claim| !self.released.contains_key(&claim.id));
        Arc::clone(self.merged.insert(claims.into_iter().collect()))
    }

    pub(super) fn campaign(&mut self, round: &Round<'_>) {
        self.renew_until = round.command_expiry();
    }

    /// Holds a claim while the instance is registered, accepts requests and has a nonzero weight.
    /// Otherwise, releases the claim.
    pub(super) fn update_claim(&mut self, record: &Record, round: &mut Round<'_>) {
        let Some(service) = record.services.get(&self.instance) else {
            return self.release_claim(round);
        };
        if !service.status.accepts_requests() || service.weight == 0 {
            return self.release_claim(round);
        }
        if self.claim.is_none() {
            self.claim = Some(Claim { id: ClaimId(round.rng.random()), hash_seed: self.hash_seed });
        }
    }

    pub(super) fn release_claim(&mut self, round: &mut Round<'_>) {
        if let Some(claim) = self.claim.take() {
            round.release(&LeaseMessage::ReleaseClaim(claim.id));
        }
    }

    /// Sends the requests that are due.
    pub(super) fn step(&mut self, round: &mut Round<'_>) {
        let now = round.now;
        if now < self.next_requests || now >= self.renew_until {
            return;
        }
        self.next_requests = now + round.lease.retry_interval();
        self.forget_expired(round);

        // Withhold the claim until a majority answers. An instance that can send but not receive
        // would otherwise claim keys that it cannot serve.
        let claim = self.claim.filter(|_| self.majority_until(None, round).is_some());
        for voter in round.voters {
            let answer = self.answers.get(voter);
            if answer.is_none_or(|answer| answer.is_due(claim, round)) {
                let known = answer.map(|answer| answer.digest).unwrap_or_default();
                let request = RosterRequest { claim, known, sent: now };
                round.send(*voter, LeaseMessage::RosterRequest(request));
            }
        }
    }

    fn forget_expired(&mut self, round: &Round<'_>) {
        let count = self.answers.len() + self.released.len();
        self.answers.retain(|_, answer| round.now < answer.vote.end());
        self.released.retain(|_, until| round.now < *until);
        if self.answers.len() + self.released.len() < count {
            self.merged = None;
        }
        self.incomplete.retain(|voter, _| round.voters.contains(voter));
    }

    /// Returns the time at which [`step`](Self::step) should next be called.
    pub(super) fn deadline(&self, now: Instant) -> Option<Instant> {
        (now < self.renew_until).then_some(self.next_requests)
    }

    pub(super) fn handle_request(
        &mut self,
        request: RosterRequest,
        lease: LeaseTime,
        round: &Round<'_>,
    ) -> Vec<RosterPage> {
        let mut pages = self.roster.answer(request, lease, round.now);
        // The answers of a replaced voter with a longer lease may still count.
        if !round.is_voting {
            for page in &mut pages {
                page.settled = None;
            }
        }
        pages
    }

    pub(super) fn handle_release(&mut self, id: ClaimId, round: &Round<'_>) {
        self.roster.release(id);
        // Remember the release for two leases: a voter that missed it lists the claim for one more
        // lease, and that voter's last answer stays valid for another.
        if self.released.len() < MAX_CLAIMS {
            self.released.insert(id, round.now + 2 * round.lease.length());
            self.merged = None;
        }
    }

    pub(super) fn handle_page(&mut self, voter: NameHash, page: RosterPage, lease: LeaseTime) {
        let RosterPage { sent, settled, digest, total, claims } = page;
        let vote = VoteLease { requested: sent, lease };
        if let Some(answer) = self.answers.get_mut(&voter) {
            if sent < answer.vote.requested {
                return;
            }
            if digest == answer.digest {
                answer.vote = vote;
                answer.settled = settled;
                return;
            }
        }
        let mut pages = self.incomplete.remove(&voter).unwrap_or_default();
        if pages.digest != digest {
            pages = Pages { digest, claims: BTreeSet::new() };
        }
        pages.claims.extend(claims);
        if pages.claims.len() < total.into() {
            self.incomplete.insert(voter, pages);
            return;
        }
        self.answers.insert(voter, Answer { vote, settled, digest, claims: pages.claims });
        self.merged = None;
    }
}
