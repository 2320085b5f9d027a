//! Reports readiness, status and watchdog keep-alives to systemd, for units with `Type=notify`.

use std::time::Duration;

use chisme_terminal::escape_controls;
use sd_notify::NotifyState;

/// How often to update the status line when the systemd watchdog is disabled.
const STATUS_INTERVAL: Duration = Duration::from_secs(10);

/// systemd drops a message of over 4,096 bytes, together with its keep-alive.
const MAX_STATUS_CHARS: usize = 1_000;

/// The variable in which systemd passes the address for reports.
pub(crate) const SOCKET_VARIABLE: &str = "NOTIFY_SOCKET";

pub(crate) fn expects_reports() -> bool {
    std::env::var_os(SOCKET_VARIABLE).is_some()
}

/// Returns how often to call [`report_alive`], or `None` if systemd expects no reports.
pub(crate) fn report_interval() -> Option<Duration> {
    if !expects_reports() {
        return None;
    }
    Some(sd_notify::watchdog_enabled().map_or(STATUS_INTERVAL, |limit| limit / 3))
}

pub(crate) fn report_ready() {
    report(&[NotifyState::Ready]);
}

/// Sends a watchdog keep-alive, and sets the line that `systemctl status` shows.
pub(crate) fn report_alive(status: &str) {
    report(&[NotifyState::Watchdog, NotifyState::Status(&status_line(status))]);
}

/// Sets the line that `systemctl status` shows.
pub(crate) fn report_status(status: &str) {
    report(&[NotifyState::Status(&status_line(status))]);
}

fn status_line(status: &str) -> String {
    // A newline would start another assignment in the message.
    escape_controls(status).chars().take(MAX_STATUS_CHARS).collect()
}

/// Reports that the agent is leaving the cluster.
pub(crate) fn report_leave() {
    report(&[NotifyState::Stopping]);
}

fn report(states: &[NotifyState<'_>]) {
    if let Err(error) = sd_notify::notify(states) {
        tracing::warn!(%error, "cannot report to systemd");
    }
}
