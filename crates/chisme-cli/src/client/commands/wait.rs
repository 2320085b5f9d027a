//! `chisme wait`: waits until the agent is ready, enough members are up and the given services run.

use std::process::ExitCode;
use std::time::Duration;

use chisme_terminal::complain;
use tokio::time::{Instant, sleep, timeout_at};

use crate::api::json::Service;
use crate::client::connection::{Client, MAX_WAIT_TIMEOUT, find_agent};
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
    let Some(this_node) = members.iter().find(|member| member.local) else {
        anyhow::bail!("the agent does not list itself as a member");
    };
    for name in &args.service {
        let own: Vec<_> = this_node.services.iter().filter(|one| one.has_name(name)).collect();
        let own = without_crashed(own, &agent).await?;
        if !own.is_empty() {
            missing.extend(own.into_iter().filter_map(why_not_running));
        } else if args.local {
            missing.push(format!("{name} is not registered on this node"));
        } else if !agent.instances(name).await?.iter().any(|one| one.member.state.is_up()) {
            missing.push(format!("no instance of {name} is running"));
        }
    }
    Ok(missing)
}

/// Leaves out the instances whose program has crashed, unless there are no others.
async fn without_crashed<'a>(
    own: Vec<&'a Service>,
    agent: &Client,
) -> anyhow::Result<Vec<&'a Service>> {
    let mut others = Vec::new();
    for &service in &own {
        let is_running = service.status.accepts_requests();
        if is_running || !agent.service_health(&service.id, None).await?.has_crashed {
            others.push(service);
        }
    }
    Ok(if others.is_empty() { own } else { others })
}

fn why_not_running(service: &Service) -> Option<String> {
    if service.weight == 0 {
        return Some(format!("{} has the weight 0 on this node", service.id));
    }
    if service.status.accepts_requests() {
        return None;
    }
    let problem = format!("{} is {} on this node", service.id, service.status);
    match &service.reason {
        Some(reason) => Some(format!("{problem} ({reason})")),
        None => Some(problem),
    }
}
