//! Keeps a service registered under a lease while a command runs.

use std::cell::{Cell, RefCell};
use std::process::ExitCode;
use std::time::Duration;

use chisme::internal::Record;
use chisme::{Service, ServiceStatus};
use chisme_terminal::UsageError;
use tokio::time::{sleep, timeout};

use super::connection::{Client, ClientError, exit_status, find_agent};
use super::startup::{POLL_INTERVAL, Startup};
use crate::api::services::{ServiceSpec, StatusChange, Supervisor};
use crate::config::flags::Target;
use crate::logging::notices::{notice, warn};
use crate::runtime_dir::ended_leases;

/// If the command does not renew its lease within this time, the service gets no more requests.
pub(super) const LEASE_TTL: Duration = Duration::from_secs(10);

/// How often a drain is requested while another lease stands in its way.
const DRAIN_RETRY_INTERVAL: Duration = Duration::from_millis(200);

/// The timeout for drain and deregistration requests during shutdown.
const DEREGISTER_TIMEOUT: Duration = Duration::from_secs(2);

/// Validates a service locally, before contacting the agent, and points out doubtful tags.
pub(super) fn validate(service: &Service) -> Result<(), UsageError> {
    // Traefik's `key=value` tags often contain commas.
    for tag in service.tags().iter().filter(|tag| tag.contains(',') && !tag.contains('=')) {
        notice(&format!("note: {tag:?} is one tag: repeat --tag to set several"));
    }
    let record = Record::default().with_service(service.clone());
    record.check().map_err(|problem| UsageError::new(problem.to_string()))
}

/// A service registration held by this process.
pub(super) struct Registration<'a> {
    name: &'a str,
    spec: &'a ServiceSpec,
    target: &'a Target,
    /// A random ID that distinguishes this process from other lease holders of the same service.
    holder: String,
    /// The agent in use and its node name. The name lets us find the same agent again, even if
    /// other agents have since started on this host.
    agent: RefCell<Option<(Client, String)>>,
    dns_ttl: Cell<Duration>,
}

/// The outcome of a request to drain.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Drain {
    Started,
    /// Another lease exists, which may be that of a predecessor that was killed.
    Undecided,
    /// The agent is unreachable, or another program keeps the service registered.
    Skipped,
}

impl<'a> Registration<'a> {
    pub(super) fn new(name: &'a str, spec: &'a ServiceSpec, target: &'a Target) -> Self {
        let holder = format!("{:016x}", rand::random::<u64>());
        Self { name, spec, target, holder, agent: RefCell::default(), dns_ttl: Cell::default() }
    }

    /// Registers the service and renews its lease forever. Keeps retrying if no agent is running.
    pub(super) async fn keep(&self) -> ! {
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
                    warn(&format!("{} is not registered: {problem}", self.name));
                }
                printed_problem = problem;
            }
            sleep(Supervisor::RENEW_INTERVAL).await;
        }
    }

    /// Reports readiness to systemd once this registration's checks pass. Run it beside
    /// [`keep`](Self::keep).
    pub(super) async fn report_startup(&self) {
        let mut startup = Startup::new();
        while startup.is_pending() {
            sleep(POLL_INTERVAL).await;
            let Some(agent) = self.agent() else {
                startup.wait_for("no agent is running".to_owned());
                continue;
            };
            match agent.service_health(self.name, Some(&self.holder)).await {
                Ok(health) if health.failing_checks.is_empty() => startup.finish(),
                Ok(health) => startup.wait_for(health.failing_checks.join("; ")),
                Err(error) => startup.wait_for(error.to_string()),
            }
        }
    }

    /// Registers the service, or renews its lease.
    pub(super) async fn renew(&self) -> anyhow::Result<ExitCode> {
        let known = self.agent.borrow().clone();
        if let Some((agent, _)) = &known {
            let registered = agent.register(self.name, self.spec, &self.holder).await;
            if !matches!(registered, Err(ClientError::NoAgent { .. })) {
                return self.outcome(registered);
            }
        }
        // Find the agent's socket, which can move when the user logs out. If we have used an agent
        // before, select the same one by name.
        let mut target = self.target.clone();
        target.node = known.map(|(_, name)| name).or(target.node);
        let agent = find_agent(&target)?;
        let status = agent.status().await?;
        self.dns_ttl.set(Duration::from_secs(status.dns_ttl_s));
        self.agent.replace(Some((agent.clone(), status.name)));
        self.outcome(agent.register(self.name, self.spec, &self.holder).await)
    }

    fn outcome(&self, registered: Result<(), ClientError>) -> anyhow::Result<ExitCode> {
        match registered {
            // An unsaved lease is fine: if an agent restart loses it, the next renewal restores it.
            Err(ClientError::NotSaved(_)) if self.spec.ttl.is_some() => Ok(ExitCode::SUCCESS),
            registered => exit_status(registered),
        }
    }

    /// Returns the TTL of the agent's DNS answers.
    pub(super) fn dns_ttl(&self) -> Duration {
        self.dns_ttl.get()
    }

    /// Returns the agent in use, if one has been found.
    fn agent(&self) -> Option<Client> {
        self.agent.borrow().as_ref().map(|(agent, _)| agent.clone())
    }

    /// Marks the service as draining, unless another program also holds a lease.
    pub(super) async fn drain(&self) -> Drain {
        let Some(agent) = self.agent() else { return Drain::Skipped };
        let change = StatusChange { status: ServiceStatus::Draining, until_restart: false };
        let drained = agent.set_status(self.name, &change, Some(&self.holder));
        match timeout(DEREGISTER_TIMEOUT, drained).await {
            // Treat a timeout or a failed save as success, because the agent applies the drain
            // before writing to disk.
            Ok(Ok(()) | Err(ClientError::NotSaved(_))) | Err(_) => Drain::Started,
            Ok(Err(ClientError::Undecided(_))) => Drain::Undecided,
            Ok(Err(_)) => Drain::Skipped,
        }
    }

    /// Repeats [`drain`](Self::drain) until its outcome is decided.
    pub(super) async fn retry_drain(&self) -> Drain {
        loop {
            sleep(DRAIN_RETRY_INTERVAL).await;
            let drain = self.drain().await;
            if drain != Drain::Undecided {
                return drain;
            }
        }
    }

    /// Leaves the service listed as failing, unless another program keeps it registered.
    pub(super) async fn end_as_crashed(&self, status: u8) {
        let report = async {
            if self.send_crash(status).await {
                return;
            }
            // The program may have crashed before its service was registered.
            if self.renew().await.is_ok() {
                self.send_crash(status).await;
            }
        };
        _ = timeout(DEREGISTER_TIMEOUT, report).await;
    }

    /// Returns whether the agent has recorded the crash.
    async fn send_crash(&self, status: u8) -> bool {
        let Some(agent) = self.agent() else { return false };
        let answer = agent.report_crash(self.name, &self.holder, status).await;
        matches!(answer, Ok(()) | Err(ClientError::NotSaved(_)))
    }

    /// Deregisters the service, unless another program keeps it registered.
    pub(super) async fn end(&self) {
        let Some(agent) = self.agent() else { return };
        let answer = timeout(DEREGISTER_TIMEOUT, agent.deregister(self.name, Some(&self.holder)));
        let has_ended = matches!(answer.await, Ok(Ok(())));
        // A leader's lease does not survive its agent anyway.
        let is_restored = self.spec.supervisor.as_ref().is_some_and(|one| one.job.is_none());
        if is_restored && !has_ended {
            ended_leases::add(agent.socket(), &self.holder);
        }
    }
}
