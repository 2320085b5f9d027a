//! Discards what a saved state says, but a restart of the agent or a reboot has made untrue.

use std::sync::Arc;

use super::check::{Check, CheckResult, Health};
use super::service::Source;
use super::state::DesiredState;

impl DesiredState {
    /// Invalidates all passing results because the checks may have failed since the file was saved.
    pub(crate) fn forget_results(&mut self) {
        self.node_checks.values_mut().for_each(Check::forget_result);
        for service in self.services.values_mut() {
            Arc::make_mut(service).all_checks_mut().for_each(Check::forget_result);
        }
    }

    /// Takes each service that has a lease but no check out until that lease is renewed, because
    /// nothing else shows whether its program still runs.
    pub(crate) fn require_renewals(&mut self) {
        for service in self.services.values_mut() {
            if service.all_checks().any(Check::is_monitoring) {
                continue;
            }
            for registration in &mut Arc::make_mut(service).registrations {
                if let Source::Lease { is_stale, .. } = &mut registration.source {
                    *is_stale = true;
                }
            }
        }
    }

    /// Returns whether the state has a check or a lease, whose saved result can grow old.
    pub(crate) fn is_monitored(&self) -> bool {
        self.node_checks.values().any(Check::is_monitoring)
            || self.services.values().any(|service| service.is_monitored())
    }

    /// Releases the leases that their `holders` have ended while no agent was running.
    pub(crate) fn release_leases(&mut self, holders: &[String]) {
        for service in self.services.values_mut() {
            for holder in holders {
                Arc::make_mut(service).release(holder);
            }
        }
        self.services.retain(|_, service| !service.is_empty());
    }

    /// Discards the leases of leaders' programs, whose terms ended with the last agent. Returns the
    /// IDs of their services.
    pub(crate) fn end_terms(&mut self) -> Vec<String> {
        let mut ended = Vec::new();
        for (id, service) in &mut self.services {
            if service.is_of_leader && service.is_leased() {
                Arc::make_mut(service).deregister();
                ended.push(id.clone());
            }
        }
        self.services.retain(|_, service| !service.is_empty());
        ended
    }

    /// Discards what a reboot has ended: check results, and leases, whose programs are gone.
    /// Returns the IDs of the services that this deregisters.
    pub(crate) fn reboot(&mut self) -> Vec<String> {
        self.forget_results();
        let mut ended = Vec::new();
        for (id, service) in &mut self.services {
            let service = Arc::make_mut(service);
            if service.is_leased() {
                service.deregister();
                ended.push(id.clone());
            }
            // The service is starting rather than failing. Consul's checks have no such state.
            let checks = service.registrations.iter_mut().flat_map(|one| &mut one.checks);
            for check in checks.filter(|check| check.is_monitoring()) {
                check.result = CheckResult::new(Health::Starting, "");
            }
            for check in service.registrations.iter_mut().flat_map(|one| &mut one.listener) {
                check.result = CheckResult::new(Health::Starting, "");
            }
        }
        self.services.retain(|_, service| !service.is_empty());
        ended
    }
}
