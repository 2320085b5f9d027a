//! Runs a single HTTP, TCP, gRPC or shell command health check.

use std::error::Error;
use std::io;

use chisme_terminal::io_message;

use super::excerpt::Excerpt;
use super::published::PublishedPort;
use super::tcp::{Dialer, Failure};
use super::{http, script};
use crate::agent::desired::check::{CheckResult, Health};
use crate::api::health_check::{CheckPlan, CheckTarget};

/// Runs a check once. If `port` is given, also verifies the service's published addresses.
/// `output` keeps what has arrived, even if the check is cancelled.
///
/// # Errors
/// Fails if the service is unhealthy, or if the agent could not run the check.
pub(super) async fn run(
    plan: &CheckPlan,
    dialer: &Dialer,
    port: Option<&mut PublishedPort>,
    output: &mut Excerpt,
) -> Result<CheckResult, Failure> {
    let Some(port) = port else { return run_target(plan, dialer, output).await };
    if plan.target == CheckTarget::Port {
        let address = port.connect(dialer).await?;
        return Ok(CheckResult { address, ..CheckResult::new(Health::Passing, "") });
    }
    // Take the cached verification, so that a failure or timeout discards it and the next run
    // verifies the published addresses again.
    let verified = port.take_verified();
    let mut result = run_target(plan, dialer, output).await?;
    if result.health != Health::Critical {
        result.address = port.confirm(&plan.target, verified, dialer).await?;
    }
    Ok(result)
}

async fn run_target(
    plan: &CheckPlan,
    dialer: &Dialer,
    output: &mut Excerpt,
) -> Result<CheckResult, Failure> {
    match &plan.target {
        CheckTarget::Http(uri) => return http::check(dialer, uri, plan, output).await,
        CheckTarget::Port => return Err("this check needs a service".into()),
        CheckTarget::Tcp(server) => _ = dialer.connect(server).await?,
        CheckTarget::Grpc { server, service } => {
            super::grpc::check(dialer, server, service).await?
        }
        CheckTarget::Command(command) => script::check(command, output).await?,
    }
    Ok(CheckResult::new(Health::Passing, ""))
}

/// Formats a check failure for the operator.
pub(super) fn reason(error: &(dyn Error + 'static)) -> String {
    match error.downcast_ref::<io::Error>() {
        Some(error) => io_message(error),
        None => chisme_terminal::with_causes(error),
    }
}
