//! `chisme members`, `chisme nodes`, `chisme ping` and `chisme forget`.

use std::process::ExitCode;
use std::time::{Duration, SystemTime};

use anyhow::Context;
use chisme::MemberState;
use chisme_terminal::{complain, out, stdout_has_colours};

use crate::client::connection::{Client, ClientError};
use crate::client::tables::{Tags, member_table};
use crate::config::flags::MembersArgs;

/// Runs `chisme members`.
pub(crate) async fn members(agent: &Client, args: &MembersArgs) -> anyhow::Result<ExitCode> {
    let mut members = agent.members().await?;
    for (key, value) in &args.tag {
        members.retain(|member| member.tags.get(key) == Some(value));
    }
    if members.is_empty() {
        complain("no member has these tags: see `chisme members --show-tags`");
    }
    if args.json {
        out(&format!("{}\n", serde_json::to_string(&members)?))?;
        return Ok(ExitCode::SUCCESS);
    }
    let tags = if args.show_tags { Tags::Shown } else { Tags::Hidden };
    out(&format!("{}\n", member_table(&members, tags, SystemTime::now(), stdout_has_colours())))?;
    for problem in agent.status().await?.problems {
        complain(&problem);
    }
    Ok(ExitCode::SUCCESS)
}

/// Runs `chisme nodes`.
pub(crate) async fn nodes(agent: &Client) -> anyhow::Result<ExitCode> {
    let names = agent.nodes().await?;
    out(&names.iter().map(|name| format!("{name}\n")).collect::<String>())?;
    Ok(ExitCode::SUCCESS)
}

/// Runs `chisme ping`.
pub(crate) async fn ping(agent: &Client, name: &str) -> anyhow::Result<ExitCode> {
    let answer = agent.ping(name).await?;
    match answer.rtt_ns {
        Some(nanos) => {
            out(&format!("{name}: {}\n", round_trip(Duration::from_nanos(nanos))))?;
            Ok(ExitCode::SUCCESS)
        }
        None => {
            complain(answer.error.as_deref().unwrap_or("no answer"));
            Ok(ExitCode::FAILURE)
        }
    }
}

/// Runs `chisme forget --down-for`, and prints the names of the removed members.
pub(crate) async fn forget_all(agent: &Client, down_for: Duration) -> anyhow::Result<ExitCode> {
    let now = agent_time(agent, agent.status().await?.uptime_s).await?;
    let mut down = agent.members().await?;
    down.retain(|member| member.state == MemberState::Down);
    if down.is_empty() {
        complain("this agent lists no member as down: if another agent does, run this there");
    }
    let mut kept = 0;
    for member in down {
        if now.duration_since(member.since).unwrap_or_default() < down_for {
            kept += 1;
            continue;
        }
        match agent.forget(&member.name).await {
            Ok(()) => out(&format!("{}\n", member.name))?,
            // The member has returned or expired in the meantime.
            Err(ClientError::NotFound(_)) => {}
            Err(error) => return Err(error.into()),
        }
    }
    if kept > 0 {
        complain(&format!("members that went down more recently were kept: {kept}"));
    }
    Ok(ExitCode::SUCCESS)
}

/// Returns the current time on the agent's clock, for comparison with `Member::since`.
///
/// The agent's clock advances monotonically from its start time, so it diverges from the system
/// clock if the system clock is stepped.
pub(super) async fn agent_time(client: &Client, uptime_s: u64) -> anyhow::Result<SystemTime> {
    let members = client.members().await?;
    let local = members.iter().find(|member| member.local);
    let started = local.context("the agent does not list itself")?.since;
    Ok(started + Duration::from_secs(uptime_s))
}

fn round_trip(rtt: Duration) -> String {
    let micros = rtt.as_secs_f64() * 1e6;
    if micros < 1000.0 { format!("{micros:.0} µs") } else { format!("{:.2} ms", micros / 1e3) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn round_trip_has_suitable_unit() {
        assert_eq!(round_trip(Duration::from_nanos(234_567)), "235 µs");
        assert_eq!(round_trip(Duration::from_nanos(12_345_678)), "12.35 ms");
    }
}
