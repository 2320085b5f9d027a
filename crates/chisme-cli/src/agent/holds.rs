//! Holds: the results of health checks that Consul clients registered, which run outside the registry.
//!
//! A hold can only take a running service out of rotation, so it cannot undo a drain or a pause.

use std::collections::BTreeMap;

use chisme::{Service, ServiceStatus};

/// Why a service must not be offered.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Hold {
    Maintenance,
    Failure(String),
}

#[derive(Debug, Default)]
pub(super) struct Holds {
    /// The services that have such checks, by id. The empty id stands for all services of the node.
    pub(super) by_id: BTreeMap<String, Option<Hold>>,
    /// The services that would run without their hold, and the status that they have instead.
    masked: BTreeMap<String, ServiceStatus>,
}

impl Holds {
    /// Changes the status of a service that is on hold. Returns the reason of a failure.
    pub(super) fn apply(&mut self, service: &mut Service) -> Option<String> {
        self.masked.remove(&service.id);
        if service.status != ServiceStatus::Running {
            return None;
        }
        let of_node = self.by_id.get("").cloned().flatten();
        let hold = of_node.or_else(|| self.by_id.get(&service.id).cloned().flatten())?;
        let (status, reason) = match hold {
            Hold::Maintenance => (ServiceStatus::Paused, None),
            Hold::Failure(reason) => (ServiceStatus::Failing, Some(reason)),
        };
        service.status = status;
        self.masked.insert(service.id.clone(), status);
        reason
    }

    /// Returns whether a published service would run without its hold.
    pub(super) fn masks(&self, service: &Service) -> bool {
        self.masked.get(&service.id) == Some(&service.status)
    }

    pub(super) fn forget(&mut self, id: &str) {
        self.by_id.remove(id);
        self.masked.remove(id);
    }
}
