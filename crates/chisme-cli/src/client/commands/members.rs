//! `chisme members` and `chisme nodes`: list the members.

use std::process::ExitCode;
use std::time::SystemTime;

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
