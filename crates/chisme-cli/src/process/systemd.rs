//! Reports readiness, status and watchdog keep-alives to systemd, for units with `Type=notify`.

use std::time::Duration;

use chisme::internal::ClusterExt;
use chisme::{Cluster, MemberState, NodeState};
use sd_notify::NotifyState;

/// How often to update the status line when the systemd watchdog is disabled.
const STATUS_INTERVAL: Duration = Duration::from_secs(10);

/// Tells systemd that the agent is ready, then periodically reports the member count.
///
/// Each report doubles as a watchdog keep-alive. It is only sent after the node responds, so
/// systemd restarts an agent whose node hangs.
pub(crate) async fn notify(cluster: Cluster) {
    if std::env::var_os("NOTIFY_SOCKET").is_none() {
        return;
    }
    let period = sd_notify::watchdog_enabled().map_or(STATUS_INTERVAL, |limit| limit / 3);
    report(&[NotifyState::Ready]);
    while cluster.status().await.is_ok() {
        let snapshot = cluster.snapshot();
        let members = snapshot.members();
        let alive = members.iter().filter(|member| member.state == MemberState::Alive).count();
        let mut line = format!("{alive} members alive, {} suspected", members.len() - alive);
        if cluster.state() == NodeState::CutOff {
            line += ", cut off";
        }
        report(&[NotifyState::Watchdog, NotifyState::Status(&line)]);
        tokio::time::sleep(period).await;
    }
}

/// Reports that the agent is leaving the cluster.
pub(crate) fn report_leave() {
    report(&[NotifyState::Stopping]);
}

fn report(states: &[NotifyState<'_>]) {
    if let Err(error) = sd_notify::notify(states) {
        tracing::warn!(%error, "cannot report the agent's state to systemd");
    }
}
