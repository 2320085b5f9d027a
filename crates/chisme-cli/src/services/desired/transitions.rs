//! Compares two desired states, and describes each change of a service's status with its cause.
//!
//! The lines are derived from the states rather than from the inputs, so every way to change a
//! status is logged, and a repeated request or result is not.

use chisme::ServiceStatus;

use super::change::Scope;
use super::check::{Check, CheckKind, Health};
use super::record::{status, worst};
use super::service::{LocalService, Source};
use super::state::DesiredState;
use super::step::{Revision, RunTime};

/// One line for the log.
#[derive(Debug)]
pub(crate) enum Transition {
    /// A change that somebody has asked for, or a recovery.
    Expected(String),
    Fault(String),
}

/// A status, and what decides it.
struct Condition<'a> {
    status: ServiceStatus,
    cause: Cause<'a>,
}

#[derive(Clone, Copy)]
enum Cause<'a> {
    /// Nothing keeps the service from running.
    Healthy,
    /// A client or the configuration has set the status, for example to draining.
    Requested,
    Maintenance(&'a Check),
    Check(&'a Check),
}

impl DesiredState {
    /// Describes what has changed since the state `before`.
    pub(crate) fn transitions(&self, before: &Self, now: RunTime) -> Vec<Transition> {
        let mut lines = self.deregistrations(before, now);
        let node_check = worst(self.node_checks.values());
        let old_node_check = worst(before.node_checks.values());
        for (id, service) in &self.services {
            let Some(new) = Condition::of(service, node_check) else { continue };
            let old = before.services.get(id).and_then(|old| Condition::of(old, old_node_check));
            if old.as_ref().is_none_or(|old| new.needs_line(old, before.revision())) {
                lines.push(new.describe(&format!("the service {id}"), old.as_ref()));
            }
            match (before.slow_check(id), self.slow_check(id)) {
                (None, Some(check)) => lines.push(describe_slowness(id, check)),
                (Some(_), None) if new.status.accepts_requests() => {
                    lines.push(Transition::Expected(format!("the service {id} is no longer slow")));
                }
                _ => {}
            }
            for check in checks_of_new_versions(service) {
                if check.revision > before.revision() && !check.result.reason.is_empty() {
                    let starting = Condition::new(ServiceStatus::Running, Some(check));
                    lines.push(starting.describe(&format!("a new version of {id}"), None));
                }
            }
        }

        // Maintenance and node checks also move leaders, so report them even if no service does.
        let node = Condition::new(ServiceStatus::Running, node_check);
        let old_node = Condition::new(ServiceStatus::Running, old_node_check);
        if lines.is_empty() && node.needs_line(&old_node, before.revision()) {
            lines.push(node.describe("this node", Some(&old_node)));
        }
        lines
    }

    /// Describes each failing check of a service's registration by `holder`, or of its published
    /// registration. Returns `None` if there is no such registration.
    pub(crate) fn failing_checks(&self, id: &str, holder: Option<&str>) -> Option<Vec<String>> {
        let service = self.services.get(id)?;
        let registration = match holder {
            Some(_) => service.registrations.iter().find(|one| one.holder() == holder)?,
            None => service.active()?,
        };
        let mut lines = Vec::new();
        let checks = registration.checks.iter().chain(service.checks.values());
        for check in checks.chain(service.listener()) {
            if check.result.health.is_failing() && *check.kind() != CheckKind::Maintenance {
                lines.push(describe_result(check));
            }
        }
        Some(lines)
    }

    /// Describes what [`leave`](Self::leave) would do to the services.
    pub(crate) fn withdrawals(&self) -> Vec<Transition> {
        let mut lines = Vec::new();
        for (id, service) in &self.services {
            if !self.is_leaving() && service.active().is_some() {
                let line = format!("the service {id} is withdrawn: the agent is stopping");
                lines.push(Transition::Expected(line));
            }
        }
        lines
    }

    /// Describes the services that were registered in the state `before`, and no longer are.
    pub(crate) fn deregistrations(&self, before: &Self, now: RunTime) -> Vec<Transition> {
        let mut lines = Vec::new();
        for (id, old) in &before.services {
            let Some(registration) = old.active() else { continue };
            let new = self.services.get(id);
            if new.is_some_and(|new| new.active().is_some()) {
                continue;
            }
            let is_configured = new.is_some_and(|new| new.configured.is_some());
            let start = format!("the service {id} is deregistered");
            lines.push(if old.deregistration_deadline().is_some_and(|due| due <= now) {
                Transition::Fault(format!("{start}: it has been critical for too long"))
            } else if registration.lease_deadline().is_some_and(|due| due <= now) {
                Transition::Fault(format!("{start}: its lease has expired"))
            } else if registration.source == Source::File && !is_configured {
                Transition::Expected(format!("{start}: the configuration no longer has it"))
            } else if old.crashed_at().is_some() {
                Transition::Expected(format!("{start}: its crashed program is no longer listed"))
            } else if old.is_leased() {
                Transition::Expected(format!(
                    "{start}: its program or a client has ended its lease"
                ))
            } else {
                Transition::Expected(format!("{start}: a client has requested it"))
            });
        }
        lines
    }
}

impl<'a> Condition<'a> {
    /// Returns `None` if the service is not registered. `node_check` is the node's worst check.
    fn of(service: &'a LocalService, node_check: Option<&'a Check>) -> Option<Self> {
        let wanted = service.active()?.wanted_status();
        Some(Self::new(wanted, worst(service.active_checks().chain(node_check))))
    }

    fn new(wanted: ServiceStatus, worst: Option<&'a Check>) -> Self {
        let status = status(wanted, worst);
        let cause = match worst.filter(|_| status != wanted) {
            Some(check) if *check.kind() == CheckKind::Maintenance => Cause::Maintenance(check),
            Some(check) => Cause::Check(check),
            None if status == ServiceStatus::Running => Cause::Healthy,
            None => Cause::Requested,
        };
        Self { status, cause }
    }

    /// Returns whether the line for `old`, the condition at revision `since`, no longer suffices.
    fn needs_line(&self, old: &Self, since: Revision) -> bool {
        if self.status != old.status {
            return true;
        }
        match (self.cause, old.cause) {
            (Cause::Healthy, Cause::Healthy) | (Cause::Requested, Cause::Requested) => false,
            (Cause::Maintenance(new), Cause::Maintenance(old)) => new.definition != old.definition,
            (Cause::Check(new), Cause::Check(old)) if *new.kind() == CheckKind::Crashed => {
                new.result != old.result
            }
            // Once the log says why the service is out, further results add no line.
            (Cause::Check(_), Cause::Check(old)) if old.result.is_conclusive() => false,
            (Cause::Check(new), Cause::Check(old)) => {
                new.revision > since && !new.result.repeats(&old.result)
            }
            _ => true,
        }
    }

    fn describe(&self, subject: &str, old: Option<&Self>) -> Transition {
        let cause = match (self.cause, old.map(|old| old.cause)) {
            (Cause::Maintenance(check), _) => describe_maintenance(check),
            (Cause::Check(check), Some(Cause::Maintenance(_))) => {
                format!("maintenance has ended, but {}", describe_check(check))
            }
            (Cause::Check(check), _) => describe_check(check),
            (_, None) => "it was registered or restored with this status".to_owned(),
            (Cause::Healthy, Some(Cause::Maintenance(_))) => "maintenance has ended".to_owned(),
            (Cause::Healthy, Some(Cause::Check(_))) => "no check fails".to_owned(),
            _ => "a client or the configuration has set this status".to_owned(),
        };
        match self.status {
            ServiceStatus::Failing => Transition::Fault(format!("{subject} is failing: {cause}")),
            ServiceStatus::Warning => {
                Transition::Fault(format!("{subject} has a warning: {cause}"))
            }
            status => Transition::Expected(format!("{subject} is {status}: {cause}")),
        }
    }
}

/// Returns the checks that keep newer registrations from replacing the published one.
fn checks_of_new_versions(service: &LocalService) -> Vec<&Check> {
    let mut checks = Vec::new();
    for registration in &service.registrations {
        if service.active().is_some_and(|active| active.source != registration.source) {
            checks.extend(&registration.checks);
        }
    }
    checks.retain(|check| check.result.health == Health::Starting);
    checks
}

fn describe_slowness(id: &str, check: &Check) -> Transition {
    let reason = check.result.slow.as_deref().unwrap_or_default();
    Transition::Fault(format!("the service {id} is slow: the check {} got {reason}", name(check)))
}

fn name(check: &Check) -> String {
    match check.kind() {
        CheckKind::Probe(plan) if check.id().is_empty() => plan.target.label(),
        _ => check.id().to_owned(),
    }
}

fn describe_maintenance(check: &Check) -> String {
    let scope = if check.id() == Scope::Node.maintenance_id() { "node" } else { "service" };
    match check.definition.notes.as_str() {
        "" => format!("the {scope} is in maintenance"),
        reason => format!("the {scope} is in maintenance: {reason}"),
    }
}

pub(super) fn describe_check(check: &Check) -> String {
    match check.output() {
        "" => describe_result(check),
        output => format!("{}: {output}", describe_result(check)),
    }
}

/// Describes a check that is not passing, without its output, which may contain secrets.
pub(super) fn describe_result(check: &Check) -> String {
    match check.kind() {
        CheckKind::Listener if check.result.reason.is_empty() => {
            return "its port has not opened yet".to_owned();
        }
        CheckKind::Crashed | CheckKind::Listener => return check.result.reason.clone(),
        _ => {}
    }
    let name = name(check);
    let mut text = match check.result.health {
        Health::Starting => format!("the check {name} has not passed yet"),
        Health::Outdated => format!("the check {name} has to pass again"),
        Health::Warning => format!("the check {name} warns"),
        _ => format!("the check {name} is critical"),
    };
    if !check.result.reason.is_empty() {
        text += &format!(" ({})", check.result.reason);
    }
    text
}
