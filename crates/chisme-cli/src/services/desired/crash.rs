//! Keeps the service of a program that has crashed under `chisme run` listed as failing.
//!
//! A crashed instance that simply vanished would look like one that was stopped on purpose, and no
//! alert would fire until the last instance is gone. The entry is only a trace: it gives way to any
//! registration.

use std::sync::Arc;

use chisme::ServiceStatus;
use signal_hook::low_level::signal_name;

use super::check::{Check, CheckDefinition, CheckKind, CheckResult, Health};
use super::service::{LocalService, Registration, Source};
use super::state::DesiredState;
use super::step::{RunTime, Step};
use crate::process::supervisor::SIGNAL_EXIT_BASE;

const NOT_RENEWED: &str = "`chisme run` is gone or hangs, and has reported no exit";

impl LocalService {
    /// Returns when the program was last known to run, if it has crashed.
    pub(super) fn crashed_at(&self) -> Option<RunTime> {
        match self.registrations.first()?.source {
            Source::Crash { since, .. } => Some(since),
            _ => None,
        }
    }

    /// Records that `holder`'s program has failed. Returns false if `holder` holds no lease.
    pub(super) fn crash(&mut self, holder: &str, status: u8, step: Step) -> bool {
        let Some(index) = self.position_of(holder) else { return false };
        let crashed = self.registrations.remove(index);
        if self.registrations.is_empty() {
            let source = Source::Crash { holder: holder.to_owned(), since: step.now };
            self.keep_as_crashed(crashed, source, describe_exit(status), step);
        }
        true
    }

    /// Handles the expiry of the service's last lease.
    pub(super) fn end_expired_lease(&mut self, expired: Registration, step: Step) {
        match expired.source.clone() {
            Source::Lease { holder, renewed_at, .. } if expired.supervisor.is_some() => {
                let source = Source::Crash { holder, since: renewed_at };
                self.keep_as_crashed(expired, source, NOT_RENEWED.to_owned(), step);
            }
            _ => self.deregister(),
        }
    }

    pub(super) fn forget_crash(&mut self) {
        if self.crashed_at().is_some() {
            self.deregister();
        }
    }

    fn keep_as_crashed(&mut self, old: Registration, source: Source, reason: String, step: Step) {
        self.deregister();
        let mut entry = Registration::new(source, old.definition, Vec::new(), step);
        entry.status = ServiceStatus::Running;
        entry.supervisor = old.supervisor;
        let definition = CheckDefinition::new(String::new(), CheckKind::Crashed);
        entry.checks.push(Check::new(definition, CheckResult::new(Health::Critical, reason), step));
        self.registrations.push(entry);
    }
}

impl DesiredState {
    /// Returns whether a service is listed only because its program has crashed.
    pub(crate) fn has_crashed(&self, id: &str) -> bool {
        self.services.get(id).is_some_and(|service| service.crashed_at().is_some())
    }

    /// Returns when the oldest crash is forgotten.
    pub(super) fn crash_deadline(&self) -> Option<RunTime> {
        let oldest = self.services.values().filter_map(|service| service.crashed_at()).min()?;
        Some(oldest + self.crash_retention)
    }

    pub(super) fn forget_old_crashes(&mut self, now: RunTime) {
        let retention = self.crash_retention;
        self.forget_crashes(|_, since| since + retention <= now);
    }

    /// Forgets each crash after which a service of the same name was registered. That includes a
    /// replacement that has started before the lease of the crashed program has expired.
    pub(super) fn forget_replaced_crashes(&mut self) {
        if self.crash_deadline().is_none() {
            return;
        }
        let mut running = Vec::new();
        for service in self.services.values().filter(|service| service.crashed_at().is_none()) {
            for one in &service.registrations {
                running.push((one.definition.name().to_owned(), one.registered_at));
            }
        }
        self.forget_crashes(|crashed, since| {
            running.iter().any(|(name, at)| *at > since && crashed.definition.has_name(name))
        });
    }

    pub(super) fn forget_all_crashes(&mut self) {
        self.forget_crashes(|_, _| true);
    }

    /// Forgets the crash of a job's program, and lets a lease of that program expire quietly.
    pub(super) fn forget_programs_of(&mut self, job: &str) {
        for service in self.services.values_mut() {
            if service.registrations.iter().any(|one| one.job() == Some(job)) {
                let service = Arc::make_mut(service);
                service.forget_crash();
                for one in service.registrations.iter_mut().filter(|one| one.job() == Some(job)) {
                    one.supervisor = None;
                }
            }
        }
    }

    fn forget_crashes(&mut self, is_over: impl Fn(&Registration, RunTime) -> bool) {
        for service in self.services.values_mut() {
            if service.crashed_at().is_some_and(|since| is_over(&service.registrations[0], since)) {
                Arc::make_mut(service).deregister();
            }
        }
        self.services.retain(|_, service| !service.is_empty());
    }
}

impl Registration {
    fn job(&self) -> Option<&str> {
        self.supervisor.as_ref()?.job.as_deref()
    }
}

fn describe_exit(status: u8) -> String {
    let signal = status.checked_sub(SIGNAL_EXIT_BASE).and_then(|number| signal_name(number.into()));
    match signal {
        Some(signal) => format!("the program has ended with status {status} ({signal})"),
        None => format!("the program has exited with status {status}"),
    }
}
