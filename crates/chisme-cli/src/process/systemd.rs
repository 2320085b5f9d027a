//! Reports readiness, status and watchdog keep-alives to systemd, for units with `Type=notify`.

use std::time::Duration;

use chisme_terminal::escape_controls;
use sd_notify::NotifyState;

/// How often to update the status line when the systemd watchdog is disabled.
const STATUS_INTERVAL: Duration = Duration::from_secs(10);

/// systemd drops a message of over 4,096 bytes, together with its keep-alive.
const MAX_STATUS_CHARS: usize = 1_000;

/// Returns how often to call [`report_alive`], or `None` if systemd expects no reports.
pub(crate) fn report_interval() -> Option<Duration> {
    std::env::var_os("NOTIFY_SOCKET")?;
    Some(sd_notify::watchdog_enabled().map_or(STATUS_INTERVAL, |limit| limit / 3))
}

pub(crate) fn report_ready() {
    report(&[NotifyState::Ready]);
}

/// Sends a watchdog keep-alive, and sets the line that `systemctl status` shows.
pub(crate) fn report_alive(status: &str) {
    // A newline would start another assignment in the message.
    let line: String = escape_controls(status).chars().take(MAX_STATUS_CHARS).collect();
    report(&[NotifyState::Watchdog, NotifyState::Status(&line)]);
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
