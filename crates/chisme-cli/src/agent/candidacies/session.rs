//! Answers the actions of one candidate. The node campaigns and renews only in response to an
//! action, so a client that hangs loses its term, and keeps its vote.

use std::io;
use std::time::{Duration, Instant};

use chisme::internal::ProxyCandidacy;
use chisme::{Stopped, Term};
use tokio::net::UnixStream;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use super::health::{self, OutOfService, ServicePhase};
use crate::api::json_lines::JsonLines;
use crate::api::leaders::{Action, CandidacyRequest, Role, millis};
use crate::services::registry::handle::Registry;

pub(super) const AGENT_IS_LEAVING: &str = "the agent is leaving its cluster";

/// How long a newly won term is kept for a client that has stopped campaigning.
const UNCLAIMED_TERM_TIMEOUT: Duration = Duration::from_secs(1);

pub(super) struct Session {
    candidacy: ProxyCandidacy,
    request: CandidacyRequest,
    registry: Registry,
    is_leaving: watch::Receiver<bool>,
    /// The term in which the program may be working: the client knows it, and has not resigned.
    working: Option<Term>,
    /// The last released term. The node still reports it until it has handled the release.
    released: Option<Term>,
    service: ServicePhase,
}

impl Session {
    pub(super) fn new(
        candidacy: ProxyCandidacy,
        request: CandidacyRequest,
        registry: Registry,
        is_leaving: watch::Receiver<bool>,
    ) -> Self {
        let service = ServicePhase::Inherited { since: Instant::now() };
        Self { candidacy, request, registry, is_leaving, working: None, released: None, service }
    }

    /// Serves the connection until the candidacy ends.
    pub(super) async fn run(mut self, lines: &mut JsonLines<UnixStream>) -> io::Result<()> {
        let result = self.answer_actions(lines).await;
        if self.working.is_none() {
            self.candidacy.withdraw();
        }
        match result {
            Ok(()) => Ok(()),
            Err(error) => lines.write(&Role::Refused { reason: error.to_string() }).await,
        }
    }

    async fn answer_actions(&mut self, lines: &mut JsonLines<UnixStream>) -> io::Result<()> {
        lines.write(&Role::Waiting).await?;
        while let Some(action) = self.next_action(lines).await? {
            let role = match action {
                Action::Campaign => self.campaign().await,
                Action::Renew { term } => self.renew_if_healthy(term),
                Action::Stopping { term } => self.renew(term),
                Action::Resign { term } => self.resign(term),
                Action::Withdraw => {
                    if let Some(term) = self.working.take() {
                        self.release(term);
                    }
                    break;
                }
            };
            lines.write(&role).await?;
        }
        Ok(())
    }

    /// Returns `None` if the connection closes, or if the agent leaves while no program works.
    async fn next_action(
        &mut self,
        lines: &mut JsonLines<UnixStream>,
    ) -> io::Result<Option<Action>> {
        if self.working.is_some() {
            return lines.read().await;
        }
        loop {
            let unclaimed = tokio::select! {
                biased;
                _ = self.is_leaving.wait_for(|is_leaving| *is_leaving) => return Ok(None),
                action = lines.read() => return action,
                term = unclaimed_term(&self.candidacy, self.released) => term,
            };
            self.release(unclaimed.map_err(io::Error::other)?);
        }
    }

    async fn campaign(&mut self) -> Role {
        if let Some(term) = self.working {
            return self.renew_if_healthy(term.get());
        }
        if let Err(why) = health::of_host(&self.registry.state()) {
            // An earlier campaign may have succeeded since.
            if let Some(won) = self.candidacy.term() {
                self.release(won.term);
            }
            return Role::Witness { reason: why.to_string() };
        }
        if self.request.allow_split_brain
            && let Err(why) = self.candidacy.readiness()
        {
            return Role::Witness { reason: format!("the agent is not ready: {why}") };
        }
        self.candidacy.campaign();
        let elected = timeout(self.candidacy.interval(), self.candidacy.elected(self.released));
        let Ok(elected) = elected.await else { return Role::Waiting };
        let term = match elected {
            Ok(term) => term,
            Err(stopped) => return Role::Refused { reason: stopped.to_string() },
        };
        self.working = Some(term);
        self.service = ServicePhase::Inherited { since: Instant::now() };
        self.renew_if_healthy(term.get())
    }

    fn renew_if_healthy(&mut self, term: u64) -> Role {
        match self.check_health() {
            Ok(()) => self.renew(term),
            Err(why) if why.is_planned() => Role::HandingOver { term, reason: why.to_string() },
            Err(why) => {
                tracing::warn!(
                    service = self.request.service,
                    "ending the term {term} of a leader: {why}"
                );
                Role::Deposed { term, reason: why.to_string() }
            }
        }
    }

    fn check_health(&mut self) -> Result<(), OutOfService> {
        let state = self.registry.state();
        health::of_host(&state)?;
        let Some(id) = &self.request.service else { return Ok(()) };
        self.service.update(state.leader_status(id), self.request.start_timeout, Instant::now())
    }

    fn renew(&self, term: u64) -> Role {
        if self.working.map(Term::get) != Some(term) {
            return Role::Waiting;
        }
        if *self.is_leaving.borrow() {
            return Role::Deposed { term, reason: AGENT_IS_LEAVING.to_owned() };
        }
        let Some(held) = self.candidacy.term().filter(|held| held.term.get() == term) else {
            return Role::Deposed { term, reason: "this node cannot reach a majority".to_owned() };
        };
        self.candidacy.renew(held.term);
        let stop_time_ms = millis(self.candidacy.stop_time());
        Role::Leading { term, time_left_ms: millis(held.time_left), stop_time_ms }
    }

    fn resign(&mut self, term: u64) -> Role {
        if let Some(stopped) = self.working.take_if(|working| working.get() == term) {
            self.release(stopped);
        }
        Role::Waiting
    }

    fn release(&mut self, term: Term) {
        self.candidacy.resign(term);
        self.released = Some(term);
    }
}

/// Returns a term that was won [`UNCLAIMED_TERM_TIMEOUT`] ago.
async fn unclaimed_term(
    candidacy: &ProxyCandidacy,
    released: Option<Term>,
) -> Result<Term, Stopped> {
    let term = candidacy.elected(released).await?;
    sleep(UNCLAIMED_TERM_TIMEOUT).await;
    Ok(term)
}
