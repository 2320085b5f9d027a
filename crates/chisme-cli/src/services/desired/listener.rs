//! Withdraws a service that has no check when its port closes.
//!
//! A port says something only after a TCP socket has listened on it, because the service may use
//! UDP, or run in a container whose port the firewall forwards. From then on, the registration has
//! a check of the kind [`CheckKind::Listener`].

use std::sync::Arc;

use chisme::Service;
use chisme::internal::{Location, NodeAddresses, location};

use super::check::{Check, CheckDefinition, CheckKind, CheckResult, Health};
use super::service::LocalService;
use super::state::DesiredState;
use super::step::{RunTime, Step};

/// What the kernel says about a service's port.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Port {
    Open,
    Closed,
    /// The kernel cannot be asked, or the service runs outside its network namespace.
    Unknown,
}

impl DesiredState {
    /// Returns the services whose ports the agent has to watch.
    pub(crate) fn watched_services(&self) -> impl Iterator<Item = &Service> {
        self.services.values().filter_map(|service| service.watched())
    }

    /// Returns whether `port` changes what is known about the service `id`.
    pub(crate) fn is_changed_by(&self, id: &str, port: Port) -> bool {
        let Some(service) = self.services.get(id) else { return false };
        match (service.listener(), port) {
            (None, _) => port == Port::Open,
            (Some(check), Port::Closed) => check.result.reason.is_empty(),
            (Some(check), Port::Open | Port::Unknown) => check.result.health != Health::Passing,
        }
    }

    /// Records what the kernel says about the port of a watched service.
    pub(crate) fn report_port(&mut self, id: &str, port: Port, now: RunTime) {
        if !self.is_changed_by(id, port) {
            return;
        }
        let step = self.step(now);
        if let Some(service) = self.services.get_mut(id) {
            Arc::make_mut(service).report_port(port, step);
        }
        self.finish(step);
    }
}

impl LocalService {
    /// Returns the check of the service's port, if a socket has listened on it, and no other check
    /// has been added since.
    pub(super) fn listener(&self) -> Option<&Check> {
        let listener = self.active()?.listener.as_ref()?;
        self.watched().and(Some(listener))
    }

    fn watched(&self) -> Option<&Service> {
        let service = &self.active()?.definition;
        if self.crashed_at().is_some() || self.all_checks().any(Check::is_monitoring) {
            return None;
        }
        match location(service) {
            // Consul's registrations have `First`. In Consul, a service without a check passes.
            Location::Own(_) | Location::Node(NodeAddresses::First) => None,
            Location::Node(_) => Some(service),
        }
    }

    fn report_port(&mut self, port: Port, step: Step) {
        for registration in &mut self.registrations {
            let passing = CheckResult::new(Health::Passing, "");
            let definition = CheckDefinition::new(String::new(), CheckKind::Listener);
            let number = registration.definition.port();
            let check =
                registration.listener.get_or_insert(Check::new(definition, passing.clone(), step));
            let result = match port {
                Port::Open | Port::Unknown => passing,
                Port::Closed => CheckResult::new(
                    Health::Critical,
                    format!("no program listens on TCP port {number}"),
                ),
            };
            check.report(result, step);
        }
    }
}
