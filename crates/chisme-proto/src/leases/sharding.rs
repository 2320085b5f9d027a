//! An instance that owns keys: keeps its claim on the rosters of a majority, and learns the other
//! claims from them.
//!
//! Two instances with settled claims share a voter, whose answers name each to the other. So both
//! compare the same two scores for a key, and at most one of them wins.

use std::collections::{BTreeMap, BTreeSet};

use rand::RngExt;

use super::roster::Roster;
use super::round::Round;
use crate::types::NameHash;
use crate::wire::{LeaseMessage, MAX_CLAIMS, RosterDigest, RosterPage, RosterRequest};
use crate::{Claim, ClaimId, Grant, Instant, OwnClaim, Record, Right};

#[derive(Debug)]
pub(super) struct Sharding {
    /// The id of the instance in this node's record.
    instance: String,
    hash_seed: u64,
    /// None while the instance is not running.
    claim: Option<Claim>,
    roster: Roster,
    /// The last complete answer of each voter.
    answers: BTreeMap<NameHash, Answer>,
    /// The pages so far of each voter's next roster.
    incomplete: BTreeMap<NameHash, Pages>,
    /// Claims that answers may still name although they have ended, and until when.
    released: BTreeMap<ClaimId, Instant>,
    next_requests: Instant,
    /// Until when the application wants to keep its keys.
    renew_until: Instant,
}

#[derive(Debug)]
struct Answer {
    /// When the request was sent.
    sent: Instant,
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
        // The keys of a claim have no owner until this instance hears that the claim has settled.
        if claim.is_some_and(|claim| self.settled != Some(claim.id)) {
            return round.now - self.sent >= round.lease.command_interval();
        }
        round.is_due(Some(self.sent))
    }
}

impl Sharding {
    pub(super) fn new(instance: String, hash_seed: u64, now: Instant) -> Self {
        Self {
            instance,
            hash_seed,
            claim: None,
            roster: Roster::default(),
            answers: BTreeMap::new(),
            incomplete: BTreeMap::new(),
            released: BTreeMap::new(),
            next_requests: now,
            renew_until: now,
        }
    }

    pub(super) fn grant(&self, round: &Round<'_>) -> Option<Grant> {
        let (own, until) = match self.claim {
            None => (OwnClaim::Absent, self.majority_until(None, round)?),
            Some(claim) => match self.majority_until(Some(claim.id), round) {
                Some(until) => (OwnClaim::Settled(claim.id), until),
                None => (OwnClaim::Settling, self.majority_until(None, round)?),
            },
        };
        let right = Right::AssignKeys { claims: self.claims(round).into_iter().collect(), own };
        Some(Grant { right, until, stop_time: round.lease.stop_time() })
    }

    /// Returns until when a majority of answers counts. With `settled`, only the answers that have
    /// settled this claim count.
    fn majority_until(&self, settled: Option<ClaimId>, round: &Round<'_>) -> Option<Instant> {
        let mut requested = Vec::new();
        for answer in self.answers.values() {
            if settled.is_none() || answer.settled == settled {
                requested.push(answer.sent);
            }
        }
        let until = round.promised_until(requested)?.before(round.lease.stop_time());
        (round.now < until).then_some(until)
    }

    /// Returns the claims on the rosters of all recent answers.
    fn claims(&self, round: &Round<'_>) -> BTreeSet<Claim> {
        let mut claims = BTreeSet::new();
        let mut digests = BTreeSet::new();
        for answer in self.answers.values() {
            // Usually all voters have the same roster.
            if round.now - answer.sent < round.lease.length() && digests.insert(answer.digest) {
                claims.extend(&answer.claims);
            }
        }
        claims.retain(|claim: &Claim| !self.released.contains_key(&claim.id));
        claims
    }

    pub(super) fn campaign(&mut self, round: &Round<'_>) {
        self.renew_until = round.command_expiry();
    }

    /// Makes a new claim when the instance begins to run, and releases it when the instance stops.
    pub(super) fn follow(&mut self, record: &Record, round: &mut Round<'_>) {
        let service = record.services.get(&self.instance);
        if !service.is_some_and(|service| service.status.accepts_requests() && service.weight > 0) {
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

    /// Discards the answers, because a longer lease is in use.
    pub(super) fn forget_votes(&mut self) {
        self.answers.clear();
    }

    /// Sends the requests that are due.
    pub(super) fn step(&mut self, round: &mut Round<'_>) {
        let now = round.now;
        if now < self.next_requests || now >= self.renew_until {
            return;
        }
        self.next_requests = now + round.lease.retry_interval();
        self.answers.retain(|_, answer| now - answer.sent < round.lease.length());
        self.incomplete.retain(|voter, _| round.voters.contains(voter));
        self.released.retain(|_, until| now < *until);

        // An instance that can send but not receive must not claim keys, which it could not serve.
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

    /// Returns when [`step`](Self::step) is due.
    pub(super) fn deadline(&self, now: Instant) -> Option<Instant> {
        (now < self.renew_until).then_some(self.next_requests)
    }

    pub(super) fn handle_request(
        &mut self,
        request: RosterRequest,
        round: &Round<'_>,
    ) -> Vec<RosterPage> {
        self.roster.answer(request, round.lease, round.now)
    }

    pub(super) fn handle_release(&mut self, id: ClaimId, round: &Round<'_>) {
        self.roster.release(id);
        // A voter that has missed the release names the claim for one lease, and its answer counts
        // for another.
        if self.released.len() < MAX_CLAIMS {
            self.released.insert(id, round.now + 2 * round.lease.length());
        }
    }

    pub(super) fn handle_page(&mut self, voter: NameHash, page: RosterPage) {
        let RosterPage { sent, settled, digest, total, claims } = page;
        if let Some(answer) = self.answers.get_mut(&voter) {
            if sent < answer.sent {
                return;
            }
            if digest == answer.digest {
                answer.sent = sent;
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
        self.answers.insert(voter, Answer { sent, settled, digest, claims: pages.claims });
    }
}
