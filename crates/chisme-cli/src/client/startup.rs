//! Tells systemd when `chisme run` has started, so that `systemctl restart` waits for the program.

use std::time::Duration;

use crate::process::systemd;

/// How often to ask the agent while systemd waits.
pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The progress that systemd has been told of.
pub(super) enum Startup {
    /// systemd waits, and shows this obstacle in the unit's status.
    Pending(String),
    /// Readiness has been reported, or nobody expects a report.
    Finished,
}

impl Startup {
    pub(super) fn new() -> Self {
        if systemd::expects_reports() { Self::Pending(String::new()) } else { Self::Finished }
    }

    pub(super) const fn is_pending(&self) -> bool {
        matches!(self, Self::Pending(_))
    }

    /// Reports why the program is not ready yet, unless systemd already shows that.
    pub(super) fn wait_for(&mut self, obstacle: String) {
        if let Self::Pending(shown) = self
            && *shown != obstacle
        {
            systemd::report_status(&obstacle);
            *shown = obstacle;
        }
    }

    pub(super) fn finish(&mut self) {
        if self.is_pending() {
            systemd::report_status("");
            systemd::report_ready();
            *self = Self::Finished;
        }
    }
}
