//! `chisme leaders`: lists the leader and candidates of each job.

use std::process::ExitCode;
use std::time::Duration;

use chisme_terminal::{Table, complain, out, stdout_has_colours};

use crate::client::connection::Client;
use crate::client::tables::render;

/// Runs `chisme leaders`.
pub(crate) async fn list(agent: &Client, json: bool) -> anyhow::Result<ExitCode> {
    let jobs = agent.jobs().await?;
    if json {
        out(&format!("{}\n", serde_json::to_string(&jobs)?))?;
        return Ok(ExitCode::SUCCESS);
    }
    let mut table = Table::new(
        stdout_has_colours(),
        &["JOB", "LEADER", "MAJORITY", "VOTERS", "LEASE", "TERM", "CANDIDATES"],
    );
    for job in jobs {
        for problem in &job.problems {
            complain(&format!("{}: {problem}", job.name));
        }
        table.add_row([
            job.name.into(),
            job.leader.as_deref().unwrap_or("-").into(),
            job.majority.to_string().into(),
            job.voters.to_string().into(),
            format!("{:?}", Duration::from_millis(job.lease_ms)).into(),
            job.term.map(|term| term.to_string()).unwrap_or_default().into(),
            job.candidates.join(",").into(),
        ]);
    }
    out(&format!("{}\n", render(table, &["CANDIDATES", "TERM"])))?;
    Ok(ExitCode::SUCCESS)
}
