//! A candidate for a job: polls the voters, campaigns, and renews its term.
//!
//! ```text
//! Following ──> BackingOff ──> Polling ──> Campaigning ──> Leading
//!           own voter     random      a majority      a majority
//!           is free       wait        is free         has promised
//! ```
//!
//! Every state can return to `Following`. The backoff and the poll are needed only for liveness,
//! not for safety.

use std::collections::BTreeMap;
use std::time::Duration;

use rand::RngExt;

use super::round::{Round, VoteLease};
use super::voter::Voter;
use crate::types::NameHash;
use crate::wire::{Holder, LeaseMessage, Purpose, ReleaseTerm, Vote, VoteRequest, Work};
use crate::{Grant, Instant, LeaseTime, Right, Term};

#[derive(Clone, Debug, PartialEq, Eq)]
enum State {
    Following {
        not_before: Instant,
    },
    BackingOff {
        until: Instant,
    },
    /// Running a non-binding pre-vote. Without it, a candidate that can send but not receive would
    /// tie up the voters forever.
    Polling,
    /// Requesting binding votes. `free` lists the voters that granted the pre-vote. The campaign
    /// fails if any of them refuses.
    Campaigning {
        term: Term,
        since: Instant,
        free: Vec<NameHash>,
    },
    /// Holding the lease. The state lasts for the stop time past `until`, unless the application
    /// resigns earlier.
    Leading {
        term: Term,
        until: Instant,
    },
}

#[derive(Debug)]
pub(super) struct Election {
    holder: Holder,
    voter: Voter,
    state: State,
    /// For each voter, the latest vote that it granted in the current state.
    votes: BTreeMap<NameHash, VoteLease>,
    next_requests: Instant,
    /// The highest term that this candidate has used or heard of.
    highest_term: Term,
    /// The number of failed campaigns since this candidate last saw a leader.
    failures: u32,
    has_logged_future_term: bool,
    /// `campaign_until` and `renew_until` are the times at which the application's last `Campaign`
    /// and `Renew` commands expire.
    campaign_until: Instant,
    renew_until: Instant,
}

impl Election {
    pub(super) const fn new(holder: Holder, now: Instant) -> Self {
        Self {
            holder,
            voter: Voter::new(),
            state: State::Following { not_before: now },
            votes: BTreeMap::new(),
            next_requests: now,
            highest_term: Term::ZERO,
            failures: 0,
            has_logged_future_term: false,
            campaign_until: now,
            renew_until: now,
        }
    }

    pub(super) fn grant(&self, round: &Round<'_>) -> Option<Grant> {
        let State::Leading { term, until } = self.state else { return None };
        let stop_time = round.lease.stop_time();
        (round.now < until).then_some(Grant { right: Right::Lead(term), until, stop_time })
    }

    pub(super) fn campaign(&mut self, round: &Round<'_>) {
        self.campaign_until = round.command_expiry();
    }

    pub(super) fn renew(&mut self, term: Term, round: &Round<'_>) {
        if self.term() == Some(term) {
            self.renew_until = round.command_expiry();
        }
    }

    pub(super) fn resign(&mut self, term: Term, round: &mut Round<'_>) {
        if self.term() == Some(term) {
            // Delay the next campaign, to give the other candidates a head start.
            self.enter(State::Following { not_before: round.now + round.lease.command_interval() });
        }
        self.release(term, Work::Stopped, round);
    }

    /// Abandons the current campaign or term and releases its votes.
    pub(super) fn give_up(&mut self, work: Work, round: &mut Round<'_>) {
        match self.state {
            State::Campaigning { term, .. } => self.release(term, Work::Stopped, round),
            State::Leading { term, .. } => self.release(term, work, round),
            _ => {}
        }
        self.enter(State::Following { not_before: round.now });
    }

    /// Performs time-based transitions and sends any requests that are due.
    pub(super) fn step(&mut self, round: &mut Round<'_>) {
        let now = round.now;
        // This node's clock may have been corrected.
        self.voter.forget_terms_above(round.max_term);
        if self.highest_term > round.max_term {
            self.highest_term = Term::ZERO;
        }
        self.count_votes(round);
        let is_own_vote_free = round.is_voting && now >= self.voter.free_at();
        let may_campaign = is_own_vote_free && now < self.campaign_until;
        match self.state {
            State::Following { not_before } if may_campaign => {
                let until = now.max(not_before) + self.backoff(round);
                self.enter(State::BackingOff { until });
            }
            State::BackingOff { .. } | State::Polling if !may_campaign => {
                self.enter(State::Following { not_before: now });
            }
            State::BackingOff { until } if now >= until => self.enter(State::Polling),
            State::Campaigning { since, .. } if now >= campaign_end(since, round.lease) => {
                self.fail_campaign(round);
            }
            State::Leading { until, .. } if now >= until + round.lease.stop_time() => {
                self.enter(State::Following { not_before: now });
            }
            _ => {}
        }
        self.send_requests(round);
    }

    /// Returns the time at which [`step`](Self::step) should next be called.
    pub(super) fn deadline(&self, round: &Round<'_>) -> Option<Instant> {
        let Round { now, lease, .. } = *round;
        match self.state {
            State::Following { .. } if !round.is_voting => None,
            State::Following { .. } => {
                let free_at = self.voter.free_at().max(now);
                (free_at < self.campaign_until).then_some(free_at)
            }
            State::BackingOff { until } => Some(until),
            State::Polling => Some(self.next_requests),
            State::Campaigning { since, .. } => {
                Some(campaign_end(since, lease).min(self.next_requests))
            }
            State::Leading { until, .. } if now >= until => Some(until + lease.stop_time()),
            State::Leading { until, .. } if now >= self.renew_until => Some(until),
            State::Leading { until, .. } => Some(until.min(self.next_requests)),
        }
    }

    fn send_requests(&mut self, round: &mut Round<'_>) {
        let now = round.now;
        if now < self.next_requests {
            return;
        }
        let purpose = match self.state {
            State::Polling => Purpose::Poll,
            State::Campaigning { term, .. } => Purpose::Elect(term),
            State::Leading { term, until } if now < self.renew_until.min(until) => {
                Purpose::Renew(term)
            }
            _ => return,
        };
        self.next_requests = now + round.lease.retry_interval();
        self.votes.retain(|_, vote| now < vote.end());
        let request = VoteRequest { holder: self.holder, purpose, sent: now };
        for voter in round.voters {
            if self.votes.get(voter).is_none_or(|vote| vote.needs_renewal(now)) {
                round.send(*voter, LeaseMessage::VoteRequest(request));
            }
        }
    }

    /// Answers a request for a vote that lasts for `lease`.
    pub(super) fn handle_request(
        &mut self,
        request: VoteRequest,
        lease: LeaseTime,
        round: &mut Round<'_>,
    ) -> Vote {
        if !round.is_voting {
            // The vote does not count yet, but the promise does. Otherwise two new candidates could
            // elect one of themselves next to a leader that has been alone until now.
            if matches!(request.purpose, Purpose::Renew(term) if term <= round.max_term) {
                self.voter.answer(request, lease, round.now);
            }
            return self.voter.refuse(request);
        }
        match (&self.state, request.purpose) {
            (_, Purpose::Elect(term) | Purpose::Renew(term)) if term > round.max_term => {
                if !std::mem::replace(&mut self.has_logged_future_term, true) {
                    tracing::warn!(
                        "refusing the term {term}, which lies more than ten years ahead: correct the candidates' clocks"
                    );
                }
                return self.voter.refuse(request);
            }
            // When two campaigns collide, the candidate with the lower term yields.
            (&State::Campaigning { term, .. }, Purpose::Elect(other)) if other > term => {
                self.fail_campaign(round);
                // Release this node's own vote now so that `answer` can grant it to the rival.
                let release = ReleaseTerm { holder: self.holder, term, work: Work::Stopped };
                self.voter.release(release, round.lease, round.now);
            }
            (_, Purpose::Renew(_)) => self.failures = 0,
            _ => {}
        }
        self.voter.answer(request, lease, round.now)
    }

    pub(super) fn handle_release(
        &mut self,
        release: ReleaseTerm,
        holder_lease: LeaseTime,
        now: Instant,
    ) {
        self.voter.release(release, holder_lease, now);
    }

    /// Records a vote that lasts for `lease`.
    pub(super) fn handle_vote(
        &mut self,
        voter: NameHash,
        vote: Vote,
        lease: LeaseTime,
        round: &mut Round<'_>,
    ) {
        let now = round.now;
        if vote.highest_term <= round.max_term {
            self.highest_term = self.highest_term.max(vote.highest_term);
        } else if vote.purpose == Purpose::Poll {
            // This voter would refuse to elect any plausible term, which would fail the campaign.
            return;
        }
        let granted = VoteLease { requested: vote.sent, lease };
        match (&self.state, vote.purpose) {
            (State::Polling, Purpose::Poll) if vote.is_granted => self.record(voter, granted),
            (&State::Campaigning { term, since, ref free }, Purpose::Elect(asked))
                if asked == term =>
            {
                if now >= campaign_end(since, lease) || (!vote.is_granted && free.contains(&voter))
                {
                    return self.fail_campaign(round);
                }
                if vote.is_granted {
                    self.record(voter, granted);
                }
            }
            (&State::Leading { term, until }, Purpose::Renew(asked))
                if asked == term && vote.is_granted && now < until =>
            {
                self.record(voter, granted);
                let Some(end) = round.grant_end(self.votes.values().copied()) else { return };
                self.state = State::Leading { term, until: until.max(end) };
            }
            _ => {}
        }
    }

    fn record(&mut self, voter: NameHash, vote: VoteLease) {
        if self.votes.get(&voter).is_none_or(|latest| latest.requested < vote.requested) {
            self.votes.insert(voter, vote);
        }
    }

    pub(super) fn retain_votes(&mut self, counts: impl Fn(NameHash) -> bool) {
        self.votes.retain(|voter, _| counts(*voter));
    }

    /// Asks `voter` for an answer that binds it to nothing.
    pub(super) fn poll(&self, voter: NameHash, round: &mut Round<'_>) {
        let request = VoteRequest { holder: self.holder, purpose: Purpose::Poll, sent: round.now };
        round.send(voter, LeaseMessage::VoteRequest(request));
    }

    /// Returns whether this candidate is polling or campaigning.
    pub(super) const fn awaits_majority(&self) -> bool {
        matches!(self.state, State::Polling | State::Campaigning { .. })
    }

    /// Wins the poll or the campaign if the votes are a majority. That happens when a vote arrives,
    /// or when a participant departs and so makes the majority smaller.
    fn count_votes(&mut self, round: &mut Round<'_>) {
        if !self.awaits_majority() {
            return;
        }
        let Some(until) = round.grant_end(self.votes.values().copied()) else { return };
        match self.state {
            State::Polling if round.now < until => self.begin_campaign(round),
            // Bypass `enter`, which would clear the votes that the lease is based on.
            State::Campaigning { term, since, .. }
                if round.now < campaign_end(since, round.lease) =>
            {
                self.state = State::Leading { term, until };
            }
            _ => {}
        }
    }

    fn begin_campaign(&mut self, round: &mut Round<'_>) {
        // Pad the millisecond clock with random microseconds, so that simultaneous campaigns are
        // unlikely to pick the same term.
        let micros = round.rng.random_range(0..1_000);
        let time_of_day = round.unix_millis.saturating_mul(1_000).saturating_add(micros);
        let term = Term(time_of_day.max(self.highest_term.0 + 1)).min(Term::MAX);
        self.highest_term = term;
        let free = self.votes.keys().copied().collect();
        self.enter(State::Campaigning { term, since: round.now, free });
    }

    fn fail_campaign(&mut self, round: &mut Round<'_>) {
        self.failures = self.failures.saturating_add(1);
        self.give_up(Work::Stopped, round);
    }

    /// Returns a random backoff. The range doubles after each failed campaign, because campaigns
    /// over high-latency links take longer and would keep colliding.
    fn backoff(&self, round: &mut Round<'_>) -> Duration {
        let first = round.lease.retry_interval() / 2;
        let longest = first.saturating_mul(2_u32.saturating_pow(self.failures));
        longest.min(round.lease.length()) * round.rng.random_range(0..1_000) / 1_000
    }

    fn release(&self, term: Term, work: Work, round: &mut Round<'_>) {
        round.release(&LeaseMessage::ReleaseTerm(ReleaseTerm { holder: self.holder, term, work }));
    }

    const fn term(&self) -> Option<Term> {
        match self.state {
            State::Leading { term, .. } => Some(term),
            _ => None,
        }
    }

    fn enter(&mut self, state: State) {
        self.state = state;
        self.votes.clear();
        self.next_requests = Instant::default();
    }
}

/// Returns when a campaign fails. Without this limit, another leader could come and go in the
/// meantime, and the campaign could then win with an older term.
fn campaign_end(since: Instant, lease: LeaseTime) -> Instant {
    since + lease.length() * 3 / 5
}
