//! Runs a single HTTP, TCP, gRPC or shell command health check.

use std::error::Error;
use std::io;
use std::time::Duration;

use chisme_terminal::io_message;

use super::excerpt::Excerpt;
use super::hang::HangWatch;
use super::published::{PublishedPort, Verified};
use super::tcp::{Dialer, Failure, causes, is_refusal};
use super::{http, script};
use crate::api::health_check::{CheckPlan, CheckTarget};
use crate::services::desired::check::{CheckResult, ExitOne, Health, Reaction};

/// One check, with what it keeps between its runs.
pub(crate) struct Prober {
    pub(crate) plan: CheckPlan,
    pub(crate) exit_one: ExitOne,
    pub(crate) dialer: Dialer,
    /// The service's published addresses, which are verified too. `None` for a node's check.
    pub(crate) port: Option<PublishedPort>,
    pub(crate) hangs: HangWatch,
}

impl Prober {
    /// Returns a prober that runs the same check, and knows nothing of earlier runs.
    pub(super) fn fresh_copy(&self) -> Self {
        Self {
            plan: self.plan.clone(),
            exit_one: self.exit_one,
            dialer: self.dialer.clone(),
            port: self.port.as_ref().map(PublishedPort::fresh_copy),
            hangs: HangWatch::new(Reaction::Unknown, Duration::ZERO),
        }
    }

    /// Runs the check once. `output` keeps what has arrived, even if the check is cancelled.
    ///
    /// # Errors
    /// Fails if the service is unhealthy, or if the agent could not run the check.
    pub(super) async fn run(&mut self, output: &mut Excerpt) -> Result<CheckResult, Failure> {
        // Take the cached verification, so that a failure or timeout discards it and the next run
        // verifies the published addresses again.
        let verified = self.port.as_mut().and_then(|port| port.verified.take());
        let Self { plan, dialer, .. } = &*self;
        let mut result = CheckResult::new(Health::Passing, "");
        match &plan.target {
            CheckTarget::Port => return self.check_port(verified).await,
            CheckTarget::Http(uri) => result = http::check(dialer, uri, plan, output).await?,
            CheckTarget::Tcp(server) => _ = dialer.connect(server).await?,
            CheckTarget::Grpc { server, service } => {
                super::grpc::check(dialer, server, service).await?
            }
            CheckTarget::Command(command) => {
                result = script::check(command, self.exit_one, output).await?;
            }
        }
        if let Some(port) = &mut self.port
            && result.health != Health::Critical
        {
            result.address = port.confirm(&self.plan.target, verified, &self.dialer).await?;
        }
        Ok(result)
    }

    async fn check_port(&mut self, earlier: Option<Verified>) -> Result<CheckResult, Failure> {
        let port = self.port.as_mut().ok_or("this check needs a service")?;
        let mut verified = earlier;
        if self.hangs.needs_connection() {
            let connected = match verified.take() {
                Some(earlier) if self.plan.quiet => port.reconnect(earlier, &self.dialer).await,
                _ => port.connect(&self.dialer).await,
            };
            if connected.as_ref().is_err_and(|failure| is_refusal(&**failure)) {
                self.hangs.reset();
            }
            let connected = connected?;
            port.last_address = connected.verified.address;
            verified = Some(connected.verified);
            self.hangs.watch(connected.stream, &self.dialer).await;
        }
        self.hangs.verdict()?;
        port.verified = verified;
        Ok(CheckResult {
            address: port.last_address,
            slow: self.hangs.slowness(),
            ..CheckResult::new(Health::Passing, "")
        })
    }
}

/// Formats a check failure for the operator, without the layers that the HTTP client has added.
pub(super) fn reason(error: &(dyn Error + 'static)) -> String {
    let client = causes(error).find(|cause| cause.is::<reqwest::Error>());
    let mut inner = causes(client.unwrap_or(error));
    let cause = inner.find(|cause| cause.is::<io::Error>() || cause.is::<hyper::Error>());
    let cause = cause.unwrap_or(error);
    match cause.downcast_ref::<io::Error>() {
        Some(error) => io_message(error),
        None => chisme_terminal::with_causes(cause),
    }
}
