//! `chisme members`, `chisme nodes` and `chisme ping`: list and ping the members.

use std::process::ExitCode;
use std::time::{Duration, SystemTime};

use chisme::NodeName;
use chisme_terminal::{complain, out, stdout_has_colours};

use crate::client::connection::Client;
use crate::client::tables::member_table;

/// Runs `chisme members`.
pub(crate) async fn members(agent: &Client, json: bool) -> anyhow::Result<ExitCode> {
    let members = agent.members().await?;
    if json {
        out(&format!("{}\n", serde_json::to_string(&members)?))?;
        return Ok(ExitCode::SUCCESS);
    }
    out(&format!("{}\n", member_table(&members, SystemTime::now(), stdout_has_colours())))?;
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
pub(crate) async fn ping(agent: &Client, name: &NodeName) -> anyhow::Result<ExitCode> {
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
