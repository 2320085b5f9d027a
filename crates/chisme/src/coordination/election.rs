//! The election queue for one job. There is no voting: each candidate derives the queue from its
//! own view.
//!
//! 1. A candidate joins the end of the queue when it gets a lease, and loses its place with the lease.
//! 2. The first candidate leads, once no other node can still be running the job.
//! 3. If a candidate in front disappears without resigning, those behind it wait until its lease must have expired.

use std::time::Duration;

use tokio::time::{Instant, sleep};

use super::bound::COUNTED_KEY;
use super::candidate::{self, TICKET_KEY, Ticket};
use super::quorum::{LEASE, Quorum, TICK};
use crate::view::latest;
use crate::{ChangeError, Cluster, Member, MemberState, RecordError, Registration, Service};
use crate::{ServiceStatus, Snapshot, Stopped};

/// How long the work may go on after its term.
const STOP_TIME: Duration = Duration::from_millis(500);

/// The wait of rule 3.
const TAKEOVER_DELAY: Duration = LEASE.saturating_add(STOP_TIME);

/// How long a new place must be held before it leads. Meanwhile the candidate learns of all that are in front of it, and a
/// leader that it never sees loses its lease. No target limits this time, so it has a wide margin for packet loss.
const SETTLE_TIME: Duration = TAKEOVER_DELAY.saturating_mul(2);

/// How long a new place also waits for candidates that show no place. Their first ticket may be lower, and still on its way.
/// Without this, 2 of 1,000 seeds of `no_fault_gives_two_leaders` fail at 30 % packet loss.
const CHOOSING_TIME: Duration = SETTLE_TIME.saturating_mul(4);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    WithoutMajority,
    InLine(Waiting),
    Leading(Ticket),
    /// It keeps its place until the guard is dropped.
    Deposed(Ticket),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Waiting {
    ticket: Ticket,
    since: Instant,
    not_before: Instant,
}

pub(super) struct Election {
    cluster: Cluster,
    /// The service of this candidate, without a ticket.
    service: Service,
    quorum: Quorum,
    state: State,
    highest_ticket: Ticket,
    /// The candidates that this one waited for at the last step.
    in_front: Vec<Member>,
}

impl Election {
    pub(super) fn new(cluster: Cluster, service: Service) -> Self {
        Self {
            quorum: Quorum::new(cluster.clone(), service.name.clone()),
            cluster,
            service,
            state: State::WithoutMajority,
            highest_ticket: Ticket::default(),
            in_front: Vec::new(),
        }
    }

    /// Takes part until the node stops or the service is deregistered. From the election on, `term` has the end of the term.
    pub(super) async fn run(
        mut self,
        registration: Registration,
        term: latest::Sender<Option<Instant>>,
    ) -> ChangeError {
        loop {
            let result = self.step_and_publish(&registration).await;
            let lease_end = result.clone().unwrap_or_default();
            let now = Instant::now();
            term.modify(|end| match *end {
                None => *end = lease_end,
                // A term that has ended is not extended.
                Some(known) if known <= now => {}
                Some(_) => *end = lease_end.or(Some(now)),
            });
            if let Err(error) = result {
                return error;
            }
            sleep(TICK).await;
        }
    }

    /// Returns the end of the lease, if this node leads.
    async fn step_and_publish(
        &mut self,
        registration: &Registration,
    ) -> Result<Option<Instant>, ChangeError> {
        let lease_end = self.step()?;
        let service = self.published();
        if self.cluster.record().services.get(&service.id) != Some(&service) {
            registration.update(service).await?;
        }
        Ok(lease_end.filter(|_| matches!(self.state, State::Leading(_))))
    }

    /// Applies the rules to the present view, and returns the end of the lease.
    fn step(&mut self) -> Result<Option<Instant>, ChangeError> {
        let (snapshot, now) = (self.cluster.snapshot(), Instant::now());
        if !snapshot.local().state.is_up() {
            return Err(Stopped.into());
        }
        if !snapshot.local().record.services.contains_key(&self.service.id) {
            return Err(RecordError::NotRegistered(self.service.id.clone()).into());
        }
        let lease_end = self.quorum.update(&snapshot, now);
        for (ticket, _) in self.quorum.participants.iter().filter_map(candidate::place) {
            self.highest_ticket = self.highest_ticket.max(ticket);
        }
        self.state = match (self.state, lease_end) {
            (State::WithoutMajority | State::InLine(_), None) => State::WithoutMajority,
            (State::WithoutMajority, Some(_)) => {
                let ticket = Ticket(self.highest_ticket.0.saturating_add(1));
                State::InLine(Waiting { ticket, since: now, not_before: now + SETTLE_TIME })
            }
            (State::InLine(waiting), Some(_)) => self.wait_in_line(waiting, &snapshot, now),
            (State::Leading(ticket), Some(_)) if !self.has_successor(ticket) => self.state,
            (State::Leading(ticket) | State::Deposed(ticket), _) => State::Deposed(ticket),
        };
        Ok(lease_end)
    }

    fn wait_in_line(&mut self, mut waiting: Waiting, snapshot: &Snapshot, now: Instant) -> State {
        for seen in self.in_front.drain(..) {
            waiting.not_before = waiting.not_before.max(now + time_to_stop(&seen, snapshot));
        }
        let own = (waiting.ticket, &snapshot.local().name);
        for other in self.quorum.participants.iter().filter(|one| !one.member.is_local) {
            let may_be_earlier = match candidate::place(other) {
                Some(place) => place < own,
                None => now - waiting.since < CHOOSING_TIME,
            };
            if may_be_earlier || candidate::may_work(other) {
                self.in_front.push(other.member.clone());
            }
        }
        let is_first = self.in_front.is_empty() && now >= waiting.not_before;
        if is_first && self.quorum.has_enough_participants() {
            return State::Leading(waiting.ticket);
        }
        State::InLine(waiting)
    }

    /// Returns whether a later candidate leads, too. It has taken this node for down, and keeps the job.
    fn has_successor(&self, ticket: Ticket) -> bool {
        let own = Some((ticket, self.cluster.name()));
        let mut leaders = self.quorum.participants.iter().filter(|one| candidate::leads(one));
        leaders.any(|leader| candidate::place(leader) > own)
    }

    fn published(&self) -> Service {
        let service = self.service.clone().metadata(COUNTED_KEY, &self.quorum.counted.to_string());
        let (status, ticket) = match self.state {
            State::WithoutMajority => return service,
            State::InLine(Waiting { ticket, .. }) => (ServiceStatus::Starting, ticket),
            State::Leading(ticket) => (ServiceStatus::Running, ticket),
            State::Deposed(ticket) => (ServiceStatus::Draining, ticket),
        };
        service.status(status).metadata(TICKET_KEY, &ticket.0.to_string())
    }
}

/// Returns how long a candidate may still work, if it is no longer in the line.
fn time_to_stop(seen: &Member, snapshot: &Snapshot) -> Duration {
    if let Some(member) = snapshot.member(&seen.name) {
        // After a Down, its record may be missing although it has not resigned.
        let has_stayed_up = member.session == seen.session && member.since == seen.since;
        return if has_stayed_up { Duration::ZERO } else { TAKEOVER_DELAY };
    }
    match snapshot.departed().iter().find(|member| member.session == seen.session) {
        // Its term has ended with the leave, but it may still hold its guard.
        Some(member) if member.state == MemberState::Left && !member.is_forgotten => STOP_TIME,
        _ => TAKEOVER_DELAY,
    }
}
