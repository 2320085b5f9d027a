//! The client side of leader election: keeps the candidacy of `chisme run --leader` alive.

use std::cell::Cell;
use std::time::Duration;

use chisme::uptime;
use chisme_proto::LeaseTime;
use chisme_terminal::UsageError;
use tokio::time::{sleep, timeout};

use super::connection::{Client, ClientError, find_agent};
use super::stdio::notice;
use crate::api::leaders::{CandidacyRequest, Role};
use crate::config::flags::Target;
use crate::process::deadline::Deadline;

/// The reason reported when a term expires without being renewed.
pub(super) const NOT_RENEWED: &str = "the term was not renewed in time, because this node has no majority, or the agent or `chisme run` hung";

pub(super) struct Candidacy<'a> {
    job: &'a str,
    request: CandidacyRequest,
    lease: LeaseTime,
    /// Set once shutdown has begun. From then on, a failing health check does not end the term.
    is_stopping: &'a Cell<bool>,
    target: Target,
    /// A random ID that distinguishes this process from other candidates for the same job.
    holder: String,
    /// The cached client for the agent. Cleared if the agent stops listening.
    agent: Option<Client>,
    /// The uptime at which the last request was sent.
    renewed: Duration,
}

/// A leadership term held by this process.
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
            holder: format!("{:016x}", rand::random::<u64>()),
            agent: None,
            renewed: Duration::ZERO,
        }
    }

    /// Waits until this process is elected leader. Keeps retrying if no agent is running.
    pub(super) async fn elected(&mut self) -> Result<Term, UsageError> {
        let mut printed = String::new();
        loop {
            let status = match self.renew().await {
                Ok(Role::Leading { term, time_left_ms, stop_time_ms }) => {
                    let deadline = self.deadline(time_left_ms, stop_time_ms);
                    if deadline.time_left() > self.lease.command_interval() {
                        return Ok(Term { number: term, deadline });
                    }
                    // Too little of the term is left to start the program, so renew it first.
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
            // Rate-limit the requests. This rarely sleeps because the agent already delays its
            // response to a waiting candidate by one request interval.
            self.wait_for_next_request().await;
        }
    }

    fn waiting(&self) -> String {
        format!("waiting to lead {}: `chisme leaders` shows the candidates", self.job)
    }

    /// Keeps renewing `term`, passing each new deadline to `extend`. Once the term has ended,
    /// returns the reason why.
    pub(super) async fn renew_until_lost(
        &mut self,
        term: &mut Term,
        extend: impl Fn(Deadline),
    ) -> String {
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

    /// Resigns from `term`, or ends the whole candidacy if `term` is `None`. Errors are ignored
    /// because the lease will expire anyway.
    pub(super) async fn resign(&self, term: Option<u64>) {
        if let Some(agent) = &self.agent {
            let wait = self.lease.min(LeaseTime::DEFAULT).length();
            _ = timeout(wait, agent.resign(self.job, &self.holder, term)).await;
        }
    }

    /// Computes the deadline from a renewal response, counting from when the request was sent.
    fn deadline(&self, time_left_ms: u64, stop_time_ms: u64) -> Deadline {
        let stop_time = Duration::from_millis(stop_time_ms);
        // End the term slightly early, to leave time to kill a program that is still running after
        // `stop_time`.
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
                // Pin the agent by name, in case more agents start on this host later.
                self.target.node = Some(agent.status().await?.name);
                self.agent.insert(agent).clone()
            }
        };
        if self.is_stopping.get() {
            self.request.service = None;
        }
        let role = agent.renew_candidacy(self.job, &self.holder, &self.request).await;
        if matches!(role, Err(ClientError::NoAgent { .. })) {
            // Look up the agent again next time because its socket may have moved.
            self.agent = None;
        }
        Ok(role?)
    }
}
