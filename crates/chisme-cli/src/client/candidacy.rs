//! Holds the leader election candidacy of `chisme run --leader`, and renews its lease.

use std::time::Duration;

use chisme_terminal::UsageError;
use tokio::time::{Instant, sleep, timeout, timeout_at};

use super::connection::{Client, ClientError, find_agent};
use super::notice::notice;
use crate::api::leaders::{CANDIDACY_TTL, Role};
use crate::config::flags::Target;
use crate::process::supervisor::LEADER_KILL_TIMEOUT;

const RENEW_INTERVAL: Duration = Duration::from_millis(200);

/// How long the answer `leading` counts. The rest of the lease is for stopping the program, with a margin.
const ANSWER_LIFETIME: Duration =
    CANDIDACY_TTL.saturating_sub(LEADER_KILL_TIMEOUT).saturating_sub(RENEW_INTERVAL);

pub(super) struct Candidacy<'a> {
    job: &'a str,
    max_candidates: usize,
    target: Target,
    /// Tells this command from others with the same job.
    owner: String,
    /// The agent that answered last.
    agent: Option<Client>,
    /// When the last request was sent.
    renewed: Instant,
}

impl<'a> Candidacy<'a> {
    pub(super) fn new(job: &'a str, max_candidates: usize, target: &Target) -> Self {
        let owner = format!("{:016x}", rand::random::<u64>());
        Self {
            job,
            max_candidates,
            target: target.clone(),
            owner,
            agent: None,
            renewed: Instant::now(),
        }
    }

    /// Waits until this command leads. If there is no agent, it waits for one.
    pub(super) async fn elected(&mut self) -> Result<(), UsageError> {
        let mut printed = String::new();
        loop {
            let status = match self.renew().await {
                Ok(Role::Leading) if self.renewed.elapsed() < RENEW_INTERVAL => return Ok(()),
                // After a late answer, the next one decides.
                Ok(Role::Leading | Role::Waiting) => self.waiting(),
                Ok(Role::Deposed) => {
                    self.resign().await;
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
            sleep(RENEW_INTERVAL).await;
        }
    }

    fn waiting(&self) -> String {
        format!("waiting to lead {}: `chisme leaders` shows the candidates", self.job)
    }

    /// Renews the lease while this command leads. Returns why it no longer does.
    pub(super) async fn deposed(&mut self) -> String {
        loop {
            let deadline = self.renewed + ANSWER_LIFETIME;
            sleep(RENEW_INTERVAL).await;
            match timeout_at(deadline, self.renew()).await {
                Ok(Ok(Role::Leading)) => {}
                Ok(Ok(Role::Deposed)) => return "this node cannot reach a majority".to_owned(),
                Ok(Ok(Role::Waiting)) => return "the agent has ended the candidacy".to_owned(),
                Ok(Err(error)) => return format!("{error:#}"),
                Err(_) => return "the agent is not responding".to_owned(),
            }
        }
    }

    /// Lets the next candidate take over. If that fails, the lease expires.
    pub(super) async fn resign(&self) {
        if let Some(agent) = &self.agent {
            _ = timeout(CANDIDACY_TTL, agent.resign(self.job, &self.owner)).await;
        }
    }

    async fn renew(&mut self) -> anyhow::Result<Role> {
        let agent = match self.agent.clone() {
            Some(agent) => agent,
            None => {
                let agent = find_agent(&self.target)?;
                // Further agents may start on this host.
                self.target.node = Some(agent.status().await?.name);
                self.agent.insert(agent).clone()
            }
        };
        self.renewed = Instant::now();
        let role = agent.renew_candidacy(self.job, self.max_candidates, &self.owner).await;
        if matches!(role, Err(ClientError::NoAgent { .. })) {
            // Its socket may have moved.
            self.agent = None;
        }
        Ok(role?)
    }
}
