//! `chisme wait`: waits until the agent is ready, enough members are up and the given services run.

use std::process::ExitCode;
use std::time::Duration;

use chisme_terminal::complain;
use tokio::time::{Instant, sleep, timeout_at};

use crate::client::connection::{MAX_WAIT_TIMEOUT, find_agent};
use crate::config::flags::{Target, WaitArgs};

const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// Runs `chisme wait`. Exits with status 1 on timeout.
pub(crate) async fn wait(args: &WaitArgs, target: &Target) -> anyhow::Result<ExitCode> {
    let end = Instant::now() + args.timeout.min(MAX_WAIT_TIMEOUT);
    let mut problem = "the agent is not responding".to_owned();
    loop {
        match timeout_at(end, missing(args, target)).await {
            Ok(Ok(missing)) if missing.is_empty() => return Ok(ExitCode::SUCCESS),
            Ok(Ok(missing)) => problem = missing.join("; "),
            // Keep polling after an error because the agent may not have started yet.
            Ok(Err(error)) => problem = format!("{error:#}"),
            Err(_) => {}
        }
        if Instant::now() >= end {
            complain(&format!(
                "timed out after {}: {problem}",
                humantime::format_duration(args.timeout)
            ));
            return Ok(ExitCode::FAILURE);
        }
        sleep(POLL_INTERVAL).await;
    }
}

/// Returns a description of each condition that is not met yet.
async fn missing(args: &WaitArgs, target: &Target) -> anyhow::Result<Vec<String>> {
    let agent = find_agent(target)?;
    if let Some(why) = agent.status().await?.not_ready {
        return Ok(vec![format!("the agent is not ready: {why}")]);
    }
    let mut missing = Vec::new();
    let members = agent.members().await?;
    let up = members.iter().filter(|member| member.state.is_up()).count();
    if up < args.members {
        missing.push(format!("{up} of {} members are up", args.members));
    }
    for service in &args.service {
        if agent.instances(service).await?.is_empty() {
            missing.push(format!("no instance of {service} is running"));
        }
    }
    Ok(missing)
}
