//! Holds the leader election candidacy of `chisme run --leader` at its agent.

use std::cell::Cell;
use std::time::Duration;

use chisme::uptime;
use chisme_proto::LeaseTime;
use chisme_terminal::UsageError;
use tokio::time::{sleep, timeout};

use super::connection::{Client, ClientError, find_agent};
use super::notice::notice;
use crate::api::leaders::{CandidacyRequest, Role};
use crate::config::flags::Target;
use crate::process::deadline::Deadline;

/// Why a term has ended at its deadline.
pub(super) const NOT_RENEWED: &str = "the term was not renewed in time, because this node has no majority, or the agent or `chisme run` hung";

pub(super) struct Candidacy<'a> {
    job: &'a str,
    request: CandidacyRequest,
    lease: LeaseTime,
    /// Set once the program was asked to end. Its health check may then fail.
    is_stopping: &'a Cell<bool>,
    target: Target,
    /// Tells this command from others with the same job.
    owner: String,
    /// The agent that answered last.
    agent: Option<Client>,
    /// The uptime at which the last request was sent.
    renewed: Duration,
}

/// A term in which this command leads.
#[derive(Clone, Copy)]
pub(super) struct Term {
    pub(super) number: u64,
    pub(super) deadline: Deadline,
}

impl<'a> Candidacy<'a> {
    pub(super) fn new(
        job: &'a str,
        request: CandidacyRequest,
        is_stopping: &'a Cell<bool>,
        target: &Target,
    ) -> Self {
        Self {
            job,
            lease: request.lease.and_then(LeaseTime::new).unwrap_or(LeaseTime::DEFAULT),
            request,
            is_stopping,
            target: target.clone(),
            owner: format!("{:016x}", rand::random::<u64>()),
            agent: None,
            renewed: Duration::ZERO,
        }
    }

    /// Waits until this command leads. If there is no agent, it waits for one.
    pub(super) async fn elected(&mut self) -> Result<Term, UsageError> {
        let mut printed = String::new();
        loop {
            let status = match self.renew().await {
                Ok(Role::Leading { term, time_left_ms, stop_time_ms }) => {
                    let deadline = self.deadline(time_left_ms, stop_time_ms);
                    if deadline.time_left() > self.lease.command_interval() {
                        return Ok(Term { number: term, deadline });
                    }
                    // After a late answer, the next one decides.
                    self.waiting()
                }
                Ok(Role::Waiting) => self.waiting(),
                Ok(Role::Deposed { term, .. }) => {
                    self.resign(Some(term)).await;
                    self.waiting()
                }
                Err(error) => match error.downcast_ref() {
                    Some(ClientError::Invalid(why)) => return Err(UsageError::new(why)),
                    _ => format!("cannot become a candidate for {}: {error:#}", self.job),
                },
            };
            if status != printed {
                notice(&status);
                printed = status;
            }
            // The agent holds the request of a waiting candidate for this long, so usually no time
            // is left.
            self.wait_for_next_request().await;
        }
    }

    fn waiting(&self) -> String {
        format!("waiting to lead {}: `chisme leaders` shows the candidates", self.job)
    }

    /// Renews a term, and passes each new deadline to `extend`. Returns why the term has ended.
    pub(super) async fn deposed(&mut self, term: &mut Term, extend: impl Fn(Deadline)) -> String {
        loop {
            self.wait_for_next_request().await;
            let Ok(answer) = timeout(term.deadline.time_left(), self.renew()).await else {
                return NOT_RENEWED.to_owned();
            };
            match answer {
                Ok(Role::Leading { term: number, time_left_ms, stop_time_ms })
                    if number == term.number =>
                {
                    term.deadline = self.deadline(time_left_ms, stop_time_ms);
                    extend(term.deadline);
                }
                Ok(Role::Deposed { reason, .. }) => return reason,
                Ok(_) => return "the agent has ended the term".to_owned(),
                Err(error) => return format!("{error:#}"),
            }
        }
    }

    /// Lets another candidate take over. With `None`, the candidacy ends too. If the request fails,
    /// the lease expires.
    pub(super) async fn resign(&self, term: Option<u64>) {
        if let Some(agent) = &self.agent {
            let wait = self.lease.min(LeaseTime::DEFAULT).length();
            _ = timeout(wait, agent.resign(self.job, &self.owner, term)).await;
        }
    }

    /// Returns the deadline that the answer to the last request sets.
    fn deadline(&self, time_left_ms: u64, stop_time_ms: u64) -> Deadline {
        let stop_time = Duration::from_millis(stop_time_ms);
        // The program gets the whole stop time, so its term ends early by the time that killing it
        // may take.
        let time_left = Duration::from_millis(time_left_ms).saturating_sub(stop_time / 5);
        Deadline { term_ends: self.renewed + time_left, stop_time }
    }

    async fn wait_for_next_request(&self) {
        sleep((self.renewed + self.lease.command_interval()).saturating_sub(uptime())).await;
    }

    async fn renew(&mut self) -> anyhow::Result<Role> {
        self.renewed = uptime();
        let agent = match self.agent.clone() {
            Some(agent) => agent,
            None => {
                let agent = find_agent(&self.target)?;
                // Further agents may start on this host.
                self.target.node = Some(agent.status().await?.name);
                self.agent.insert(agent).clone()
            }
        };
        if self.is_stopping.get() {
            self.request.service = None;
        }
        let role = agent.renew_candidacy(self.job, &self.owner, &self.request).await;
        if matches!(role, Err(ClientError::NoAgent { .. })) {
            // Its socket may have moved.
            self.agent = None;
        }
        Ok(role?)
    }
}
