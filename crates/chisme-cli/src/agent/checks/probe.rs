//! Runs a single HTTP, TCP, gRPC or shell command health check.

use std::error::Error;
use std::io;
use std::process::Stdio;

use chisme_terminal::io_message;

use super::http;
use super::published::PublishedPort;
use super::tcp::{Dialer, Failure};
use crate::agent::desired::check::{CheckResult, Health};
use crate::agent::shell::{self, ProcessGroup};
use crate::api::health_check::{CheckPlan, CheckTarget};

/// Runs a check once. If `port` is given, also verifies the service's published addresses.
///
/// # Errors
/// Fails if the service is unhealthy, or if the agent could not run the check.
pub(super) async fn run(
    plan: &CheckPlan,
    dialer: &Dialer,
    port: Option<&mut PublishedPort>,
) -> Result<CheckResult, Failure> {
    let Some(port) = port else { return run_target(plan, dialer).await };
    if plan.target == CheckTarget::Port {
        let address = port.connect(dialer).await?;
        return Ok(CheckResult { address, ..CheckResult::new(Health::Passing, "") });
    }
    // Take the cached verification, so that a failure or timeout discards it and the next run
    // verifies the published addresses again.
    let verified = port.take_verified();
    let mut result = run_target(plan, dialer).await?;
    if result.health != Health::Critical {
        result.address = port.confirm(&plan.target, verified, dialer).await?;
    }
    Ok(result)
}

async fn run_target(plan: &CheckPlan, dialer: &Dialer) -> Result<CheckResult, Failure> {
    match &plan.target {
        CheckTarget::Http(uri) => return http::check(dialer, uri, plan).await,
        CheckTarget::Port => return Err("this check needs a service".into()),
        CheckTarget::Tcp(server) => _ = dialer.connect(server).await?,
        CheckTarget::Grpc { server, service } => {
            super::grpc::check(dialer, server, service).await?
        }
        CheckTarget::Command(command) => run_command(command).await?,
    }
    Ok(CheckResult::new(Health::Passing, ""))
}

async fn run_command(command: &str) -> Result<(), Failure> {
    let mut shell = shell::command(command).stdout(Stdio::null()).stderr(Stdio::null()).spawn()?;
    let status = ProcessGroup::of(&shell).wait(&mut shell).await?;
    if status.success() { Ok(()) } else { Err(status.to_string().into()) }
}

/// Formats a check failure for the operator.
pub(super) fn reason(error: &(dyn Error + 'static)) -> String {
    match error.downcast_ref::<io::Error>() {
        Some(error) => io_message(error),
        None => chisme_terminal::with_causes(error),
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tokio::io::AsyncReadExt;
    use tokio::time::timeout;

    use super::*;

    #[tokio::test]
    async fn cancelled_command_is_killed_with_its_children() {
        let dir = tempfile::tempdir().expect("create a temporary directory");
        let path = dir.path().join("pipe");
        let made = std::process::Command::new("mkfifo").arg(&path).status();
        assert!(made.expect("mkfifo starts").success());
        // The shell's child holds the FIFO open, so EOF proves that the child has exited.
        let command = format!("sleep 100 >'{}' | cat", path.display());
        let mut pipe = tokio::select! {
            ended = run_command(&command) => panic!("{ended:?}"),
            opened = tokio::fs::File::open(&path) => opened.expect("the child has started"),
        };
        let closed = timeout(Duration::from_secs(60), pipe.read(&mut [0; 1])).await;
        assert!(matches!(closed, Ok(Ok(0))), "the child runs on");
    }
}
