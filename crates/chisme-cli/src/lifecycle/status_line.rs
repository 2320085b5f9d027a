//! Keeps the agent's line in `systemctl status` up to date.

use std::sync::Arc;

use tokio::time::timeout;

use crate::agent::AgentState;
use crate::api::status::StatusReport;
use crate::process::systemd;
use crate::services::desired::findings::CheckOutput;

/// Tells systemd that the agent is ready, then reports its status periodically and after a reload.
///
/// Each report doubles as a watchdog keep-alive. It is only sent after the node responds, so
/// systemd restarts an agent whose node hangs.
pub(super) async fn report_to_systemd(agent: Arc<AgentState>) {
    let Some(interval) = systemd::report_interval() else { return };
    let mut reloads = agent.reload.subscribe();
    systemd::report_ready();
    // Any user of the host can read the status line.
    while let Ok(report) = agent.report(CheckOutput::Hidden).await {
        systemd::report_alive(&summary(&report));
        _ = timeout(interval, reloads.changed()).await;
    }
}

fn summary(report: &StatusReport) -> String {
    let health = report.health;
    let mut line = format!("{} members alive, {} suspected", health.alive, health.suspected);
    if report.not_ready.is_some() {
        line += ", not ready";
    }
    if report.maintenance.is_some() {
        line += ", in maintenance";
    }
    match &report.problems[..] {
        [] => line,
        [problem] => format!("{line}, 1 problem: {problem}"),
        problems => format!("{line}, {} problems: {}", problems.len(), problems.join(" | ")),
    }
}
