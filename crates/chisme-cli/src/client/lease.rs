//! Keeps a service registered under a lease while a command runs.

use std::cell::{Cell, RefCell};
use std::convert::Infallible;
use std::process::ExitCode;
use std::time::Duration;

use chisme::{Record, Service, ServiceStatus};
use chisme_terminal::UsageError;
use tokio::time::{sleep, timeout};

use super::connection::{Client, ClientError, find_agent};
use super::exit_status::changed;
use super::notice::notice;
use crate::api::services::{Offer, StatusChange};
use crate::config::flags::Target;

/// If the command does not renew its lease within this time, the agent deregisters the service.
pub(super) const LEASE_TTL: Duration = Duration::from_secs(10);
const RENEW_INTERVAL: Duration = Duration::from_secs(3);

/// How long the agent may take to answer when the service ends.
const DEREGISTER_TIMEOUT: Duration = Duration::from_secs(2);

/// Checks a service before the agent is asked.
pub(super) fn validate(service: &Service) -> Result<(), UsageError> {
    let record = Record::default().with_service(service.clone());
    record.check().map_err(|problem| UsageError::new(problem.to_string()))
}

/// The registration of a service that lasts as long as a command runs.
pub(super) struct Registration<'a> {
    name: &'a str,
    offer: &'a Offer,
    target: &'a Target,
    /// Tells this command from others with the same service.
    owner: String,
    /// The agent that answered last, and its name. Further agents may start on this host.
    agent: RefCell<Option<(Client, String)>>,
    dns_ttl: Cell<Duration>,
}

impl<'a> Registration<'a> {
    pub(super) fn new(name: &'a str, offer: &'a Offer, target: &'a Target) -> Self {
        let owner = format!("{:016x}", rand::random::<u64>());
        Self { name, offer, target, owner, agent: RefCell::default(), dns_ttl: Cell::default() }
    }

    /// Registers the service, and renews its lease for ever. If there is no agent, the service is registered as soon as
    /// one runs.
    pub(super) async fn keep(&self) -> Infallible {
        let mut printed_problem = String::new();
        loop {
            let problem = match self.renew().await {
                Ok(_) => String::new(),
                Err(error) => format!("{error:#}"),
            };
            if problem != printed_problem {
                if problem.is_empty() {
                    notice(&format!("{} is now registered", self.name));
                } else {
                    notice(&format!("{} is not registered: {problem}", self.name));
                }
                printed_problem = problem;
            }
            sleep(RENEW_INTERVAL).await;
        }
    }

    /// Registers the service, or renews its lease.
    pub(super) async fn renew(&self) -> anyhow::Result<ExitCode> {
        let known = self.agent.borrow().clone();
        if let Some((agent, _)) = &known {
            let registered = agent.register(self.name, self.offer, &self.owner).await;
            if !matches!(registered, Err(ClientError::NoAgent { .. })) {
                return self.outcome(registered);
            }
        }
        // Its socket may have moved, because the user has logged out.
        let mut target = self.target.clone();
        target.node = known.map(|(_, name)| name).or(target.node);
        let agent = find_agent(&target)?;
        let status = agent.status().await?;
        self.dns_ttl.set(Duration::from_secs(status.dns_ttl_s));
        self.agent.replace(Some((agent.clone(), status.name)));
        self.outcome(agent.register(self.name, self.offer, &self.owner).await)
    }

    fn outcome(&self, registered: Result<(), ClientError>) -> anyhow::Result<ExitCode> {
        match registered {
            // If a restart of the agent loses the registration, the next renewal repeats it.
            Err(ClientError::NotSaved(_)) if self.offer.ttl.is_some() => Ok(ExitCode::SUCCESS),
            registered => changed(registered),
        }
    }

    /// Returns how long clients may keep the DNS answers of the agent.
    pub(super) fn dns_ttl(&self) -> Duration {
        self.dns_ttl.get()
    }

    /// Returns the agent that answered last.
    fn agent(&self) -> Option<Client> {
        self.agent.borrow().as_ref().map(|(agent, _)| agent.clone())
    }

    /// Tells all members that the service takes no new requests. Returns false if the agent
    /// refuses, as it does if another program keeps the service registered.
    pub(super) async fn drain(&self) -> bool {
        let Some(agent) = self.agent() else { return false };
        let change = StatusChange { status: ServiceStatus::Draining, until_restart: false };
        let drained = agent.set_status(self.name, &change, Some(&self.owner));
        // An agent that waits for its disk has drained the service already.
        let answer = timeout(DEREGISTER_TIMEOUT, drained).await;
        matches!(answer, Ok(Ok(()) | Err(ClientError::NotSaved(_))) | Err(_))
    }

    /// Deregisters the service, unless another program keeps it registered.
    pub(super) async fn end(&self) {
        if let Some(agent) = self.agent() {
            let _ =
                timeout(DEREGISTER_TIMEOUT, agent.deregister(self.name, Some(&self.owner))).await;
        }
    }
}
