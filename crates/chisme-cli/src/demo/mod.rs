//! `chisme demo`: shows a cluster forming, detecting a crash and healing a partition, and verifies
//! each step.
//!
//! `steps` defines the steps, and `environment` holds the processes and the output. `agents` starts
//! child processes with ordinary command lines, and `table` shows each agent's view. The DNS server
//! reuses the sockets and wire format code of the agent's DNS server.

mod agents;
mod environment;
mod steps;
mod table;

use std::process::ExitCode;
use std::time::Duration;

use self::environment::Environment;
use crate::process::signals::interrupted;

/// The timeout for the whole demo. Stopping the agents takes up to three more seconds.
const DEMO_TIMEOUT: Duration = Duration::from_secs(85);

/// Runs the demo and fails if any step fails.
pub(crate) fn run() -> anyhow::Result<ExitCode> {
    tokio::runtime::Builder::new_current_thread().enable_all().build()?.block_on(show())
}

async fn show() -> anyhow::Result<ExitCode> {
    let interrupted = interrupted()?;
    let mut env = Environment::set_up().await?;
    let ended = tokio::select! {
        played = tokio::time::timeout(DEMO_TIMEOUT, steps::play(&mut env)) => match played {
            Ok(Ok(())) => Ok(ExitCode::SUCCESS),
            Ok(Err(error)) => Err(error),
            Err(_) => Err(anyhow::anyhow!("timed out in this step, {} s after the start", DEMO_TIMEOUT.as_secs())),
        },
        status = interrupted => Ok(ExitCode::from(status)),
    };
    let ended_agents = if ended.is_err() { env.ended_agents().await } else { Vec::new() };
    // Stop all agents before reporting the result.
    env.clear().await;
    let error = match ended {
        Ok(status) => return Ok(status),
        Err(error) => error,
    };
    if is_broken_pipe(&error) {
        return Ok(ExitCode::FAILURE);
    }
    if ended_agents.is_empty() {
        return Err(error);
    }
    // Append the logs of the agents that exited, since they probably explain the error.
    Err(anyhow::anyhow!("{error:#}\n{}", ended_agents.join("\n")))
}

/// Returns whether the error is a broken stdout pipe, which needs no error message.
fn is_broken_pipe(error: &anyhow::Error) -> bool {
    match error.root_cause().downcast_ref::<std::io::Error>() {
        Some(error) => error.kind() == std::io::ErrorKind::BrokenPipe,
        None => false,
    }
}
