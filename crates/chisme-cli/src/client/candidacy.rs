//! The client side of leader election: holds the connection of `chisme run --leader` to its agent.

use std::time::Duration;

use anyhow::{Context, bail};
use chisme::internal::{LeaseTime, uptime};
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use super::connection::{AGENT_STOPPED, Client, UpgradedStream, find_agent};
use super::startup::{POLL_INTERVAL, Startup};
use crate::api::json_lines::JsonLines;
use crate::api::leaders::{Action, CandidacyRequest, Role};
use crate::config::flags::Target;
use crate::logging::notices::notice;
use crate::process::deadline::Deadline;

/// The reason reported when a term expires without being renewed.
pub(super) const NOT_RENEWED: &str = "the term was not renewed in time, because this node has no majority, the agent has stopped, or the agent or `chisme run` hung";

/// How long to wait until the agent confirms the end of a term or of the candidacy.
const CONFIRMATION_TIMEOUT: Duration = Duration::from_secs(2);

pub(super) struct Candidacy<'a> {
    job: &'a str,
    request: CandidacyRequest,
    interval: Duration,
    target: Target,
    connection: Option<Connection>,
    /// The uptime at which the last action was sent.
    sent: Duration,
    /// Handed to [`report_startup`] with the first connection.
    startup: Option<Startup>,
}

struct Connection {
    lines: JsonLines<UpgradedStream>,
    /// How many lines the agent still owes. More than one if a wait was cancelled.
    unanswered: usize,
}

/// A leadership term held by this process.
#[derive(Clone, Copy)]
pub(super) struct Term {
    pub(super) number: u64,
    pub(super) deadline: Deadline,
}

/// Whether the program is being stopped gracefully. Its term is then renewed regardless of health.
#[derive(Clone, PartialEq, Eq)]
pub(super) enum Phase {
    Running,
    /// `chisme run` has received a termination signal.
    Exiting,
    /// The agent has asked for a handover, for this reason.
    HandingOver(String),
}

impl Phase {
    pub(super) fn handover_reason(&self) -> Option<String> {
        let Self::HandingOver(reason) = self else { return None };
        Some(reason.clone())
    }
}

impl<'a> Candidacy<'a> {
    pub(super) fn new(job: &'a str, request: CandidacyRequest, target: &Target) -> Self {
        let lease = request.lease.and_then(LeaseTime::new).unwrap_or(LeaseTime::DEFAULT);
        let interval = lease.command_interval();
        Self {
            job,
            request,
            interval,
            target: target.clone(),
            connection: None,
            sent: Duration::ZERO,
            startup: Some(Startup::new()),
        }
    }

    /// Waits until this process is elected leader. Keeps retrying if no agent is running.
    pub(super) async fn elected(&mut self) -> Term {
        let job = self.job;
        let mut printed = String::new();
        loop {
            let mut status = format!(
                "waiting to lead {job}: `chisme leaders` shows the candidates and any problem"
            );
            match self.send(Action::Campaign).await {
                Ok(Role::Leading { term, time_left_ms, stop_time_ms }) => {
                    let deadline = self.deadline(time_left_ms, stop_time_ms);
                    // If too little of the term is left, the next action renews it first.
                    if deadline.time_left() > self.interval {
                        return Term { number: term, deadline };
                    }
                }
                Ok(Role::Deposed { term, .. } | Role::HandingOver { term, .. }) => {
                    self.resign(term).await
                }
                Ok(Role::Witness { reason }) => {
                    status = format!("waiting to lead {job}, without campaigning: {reason}");
                }
                Ok(_) => {}
                Err(error) => status = format!("cannot become a candidate for {job}: {error:#}"),
            }
            if let Some(startup) = &mut self.startup {
                startup.wait_for(status.clone());
            }
            if status != printed {
                notice(&status);
                printed = status;
            }
            // This rarely sleeps, because the agent holds a campaign's answer for one interval.
            self.wait_for_next_action().await;
        }
    }

    /// Keeps renewing `term`, passing each new deadline to `extend`. Once the term has ended,
    /// returns the reason why.
    pub(super) async fn renew_until_lost(
        &mut self,
        term: &mut Term,
        phase: &watch::Sender<Phase>,
        extend: impl Fn(Deadline),
    ) -> String {
        while !term.deadline.time_left().is_zero() {
            self.wait_for_next_action().await;
            let action = match *phase.borrow() {
                Phase::Running => Action::Renew { term: term.number },
                Phase::Exiting | Phase::HandingOver(_) => Action::Stopping { term: term.number },
            };
            let Ok(answer) = timeout(term.deadline.time_left(), self.send(action)).await else {
                break;
            };
            match answer {
                Ok(Role::Leading { time_left_ms, stop_time_ms, .. }) => {
                    // A delayed answer understates the term.
                    let renewed = self.deadline(time_left_ms, stop_time_ms).term_ends;
                    term.deadline.term_ends = term.deadline.term_ends.max(renewed);
                    extend(term.deadline);
                }
                Ok(Role::HandingOver { reason, .. }) if *phase.borrow() == Phase::Running => {
                    phase.send_replace(Phase::HandingOver(reason));
                }
                Ok(Role::Deposed { reason, .. }) => return reason,
                // The agent has stopped or restarted. No successor can begin before the deadline,
                // so the program keeps working.
                Ok(_) | Err(_) => {}
            }
        }
        NOT_RENEWED.to_owned()
    }

    /// Reports that the program has stopped. Errors are ignored because the term expires anyway.
    pub(super) async fn resign(&mut self, term: u64) {
        self.report(Action::Resign { term }).await;
    }

    /// Like [`resign`](Self::resign), but also ends the candidacy.
    pub(super) async fn withdraw(mut self) {
        self.report(Action::Withdraw).await;
    }

    async fn report(&mut self, action: Action) {
        if self.connection.is_some() {
            _ = timeout(CONFIRMATION_TIMEOUT, self.send(action)).await;
        }
    }

    /// Computes the deadline from the agent's answer, counting from when the action was sent.
    fn deadline(&self, time_left_ms: u64, stop_time_ms: u64) -> Deadline {
        let stop_time = Duration::from_millis(stop_time_ms);
        // End the term slightly early, to leave time to kill a program that is still running after
        // `stop_time`.
        let time_left = Duration::from_millis(time_left_ms).saturating_sub(stop_time / 5);
        Deadline { term_ends: self.sent + time_left, stop_time }
    }

    async fn wait_for_next_action(&self) {
        sleep((self.sent + self.interval).saturating_sub(uptime())).await;
    }

    /// Sends an action and returns the agent's answer. Connects first if necessary. Cancelling the
    /// call keeps the connection open.
    async fn send(&mut self, action: Action) -> anyhow::Result<Role> {
        self.sent = uptime();
        let connection = match &mut self.connection {
            Some(connection) => connection,
            None => {
                let connection = self.connect().await?;
                self.connection.insert(connection)
            }
        };
        let answer = connection.exchange(action).await;
        if answer.is_err() {
            self.connection = None;
        }
        answer
    }

    async fn connect(&mut self) -> anyhow::Result<Connection> {
        let agent = find_agent(&self.target)?;
        if self.target.node.is_none() {
            // Pin the agent by name, in case more agents start on this host later.
            self.target.node = Some(agent.status().await?.name);
        }
        let lines = JsonLines::new(agent.candidacy(self.job, &self.request).await?);
        let mut connection = Connection { lines, unanswered: 1 };
        connection.last_answer().await?;
        if let Some(startup) = self.startup.take() {
            tokio::spawn(report_startup(startup, agent, self.job.to_owned()));
        }
        Ok(connection)
    }
}

/// Reports readiness to systemd once the candidate can vote. A rolling restart may then stop the
/// next candidate without costing the job its majority. Leading is not enough, because a new
/// candidate can win with the votes of the others.
async fn report_startup(mut startup: Startup, agent: Client, job: String) {
    while startup.is_pending() {
        match agent.candidate_readiness(&job).await {
            Ok(_) => startup.finish(),
            Err(error) => startup.wait_for(error.to_string()),
        }
        sleep(POLL_INTERVAL).await;
    }
}

impl Connection {
    async fn exchange(&mut self, action: Action) -> anyhow::Result<Role> {
        self.lines.write(&action).await.context(AGENT_STOPPED)?;
        self.unanswered += 1;
        self.last_answer().await
    }

    /// Skips the answers to earlier actions, whose times would count from the wrong moment.
    async fn last_answer(&mut self) -> anyhow::Result<Role> {
        loop {
            let role = self.lines.read().await?.context(AGENT_STOPPED)?;
            if let Role::Refused { reason } = role {
                bail!(reason);
            }
            self.unanswered -= 1;
            if self.unanswered == 0 {
                return Ok(role);
            }
        }
    }
}
