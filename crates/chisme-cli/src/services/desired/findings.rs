//! Describes the checks that keep this node's services from getting traffic, for `chisme status`.

use chisme::ServiceStatus;

use super::check::{Check, CheckKind, Health};
use super::state::DesiredState;
use super::transitions::{describe_check, describe_result};

/// The maximum number of lines of each kind in a status report.
const MAX_LINES: usize = 32;

/// Whether a description may include what a check has printed, which may contain secrets.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum CheckOutput {
    Shown,
    Hidden,
}

impl DesiredState {
    /// Describes each check that fails, unless its service is out on request anyway.
    pub(crate) fn failures(&self, output: CheckOutput) -> Vec<String> {
        let describe = match output {
            CheckOutput::Shown => describe_check,
            CheckOutput::Hidden => describe_result,
        };
        let mut lines = Vec::new();
        if self.maintenance().is_some() {
            return lines;
        }
        for check in self.node_checks.values().filter(|check| has_failed(check)) {
            lines.push(format!("no service of this node gets traffic: {}", describe(check)));
        }
        for (id, service) in self.services.iter().filter(|(_, service)| !service.is_paused()) {
            let status = self.service_status(id).unwrap_or(ServiceStatus::Failing);
            for check in service.active_checks().filter(|check| has_failed(check)) {
                lines.push(format!("the service {id} is {status}: {}", describe(check)));
            }
        }
        limited(lines)
    }

    /// Describes each `port` check that passes, but would also pass if its server hung.
    pub(crate) fn blind_checks(&self) -> Vec<String> {
        let mut lines = Vec::new();
        for (id, service) in &self.services {
            let mut checks = service.active_checks();
            if checks.any(|check| check.result.health == Health::Passing && check.misses_hangs()) {
                lines.push(format!(
                    "the port check of {id} cannot detect a hang, because the server does not react to it: use an HTTP check"
                ));
            }
        }
        limited(lines)
    }
}

/// Returns whether a check has run and failed. A lost check is a problem of its own.
fn has_failed(check: &Check) -> bool {
    match check.result.health {
        _ if matches!(check.kind(), CheckKind::Maintenance | CheckKind::Lost) => false,
        Health::Starting => !check.result.reason.is_empty(),
        health => health == Health::Critical,
    }
}

fn limited(mut lines: Vec<String>) -> Vec<String> {
    if lines.len() > MAX_LINES {
        let further = lines.len() - MAX_LINES;
        lines.truncate(MAX_LINES);
        lines.push(format!("and {further} more: see `chisme services`"));
    }
    lines
}
