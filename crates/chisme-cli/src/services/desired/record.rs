//! Computes each service's status and builds the record that the node publishes.

use std::net::IpAddr;

use chisme::internal::{MAX_REASON_BYTES, Record, agent_details_mut};
use chisme::{MAX_RECORD_BYTES, Service, ServiceStatus};

use super::change::Scope;
use super::check::{Check, CheckKind, Health};
use super::service::LocalService;
use super::state::{Departure, DesiredState, Phase};
use crate::api::formats::describe_maintenance;

/// The maximum length of a reason. A character has up to four bytes.
const MAX_REASON_CHARS: usize = MAX_REASON_BYTES / 4;

impl DesiredState {
    /// Returns the status that a service is published with, or `None` if it is not registered.
    pub(crate) fn service_status(&self, id: &str) -> Option<ServiceStatus> {
        let service = self.services.get(id)?;
        let active = service.active()?;
        let checks = service.active_checks().chain(self.node_checks.values());
        Some(status(active.wanted_status(), worst(checks)))
    }

    /// Like [`service_status`](Self::service_status), but ignores that the server is silent. A
    /// leader may be busy with a long batch, and its successor would be just as busy.
    pub(crate) fn leader_status(&self, id: &str) -> Option<ServiceStatus> {
        let service = self.services.get(id)?;
        let checks = service.active_checks().chain(self.node_checks.values());
        let checks = checks.filter(|check| !check.fails_for_silence());
        Some(status(service.active()?.wanted_status(), worst(checks)))
    }

    /// Returns a check that finds a service slow, if the service would otherwise get requests.
    pub(super) fn slow_check(&self, id: &str) -> Option<&Check> {
        let mut checks = self.services.get(id)?.active_checks().chain(self.node_checks.values());
        let slow = checks.find(|check| check.result.slow.is_some())?;
        self.service_status(id)?.accepts_requests().then_some(slow)
    }

    /// Returns the status that the node's checks and maintenance mode give to a healthy service.
    pub(crate) fn node_status(&self) -> ServiceStatus {
        status(ServiceStatus::Running, worst(self.node_checks.values()))
    }

    /// Returns the reason, which may be empty, if the node is in maintenance.
    pub(crate) fn maintenance(&self) -> Option<&str> {
        let mut checks = self.node_checks.values();
        let check = checks.find(|check| *check.kind() == CheckKind::Maintenance)?;
        Some(&check.definition.notes)
    }

    /// Builds the record that the node publishes. Failure reasons and addresses detected by probes
    /// are included as space allows.
    pub(crate) fn record(&self) -> Record {
        let mut record = Record::default().with_tags((&self.tags).into());
        record.maintenance = self.maintenance().map(shorten);
        let mut addresses = Vec::new();
        let mut reasons = Vec::new();
        let of_node = worst(self.node_checks.values());
        for (id, service) in &self.services {
            let Some(active) = service.active() else { continue };
            let worst = worst(service.active_checks().chain(of_node));
            let status = status(active.wanted_status(), worst);
            let mut published = active.definition.clone().with_status(status);
            let details = agent_details_mut(&mut published);
            details.outlives_node = self.outlives_agent(service);
            details.is_unchecked = !service.is_monitored();
            let slow = self.slow_check(id);
            details.is_slow = slow.is_some();
            record.services.insert(published);

            if let Some(ip) = service.active_checks().find_map(|check| check.result.address) {
                addresses.push((id, ip));
            }
            if status != active.wanted_status()
                && let Some(reason) = worst.and_then(reason)
            {
                reasons.push((id, reason));
            } else if let Some(reason) = slow.and_then(|check| check.result.slow.as_deref()) {
                reasons.push((id, shorten(reason)));
            }
        }
        add_details(&mut record, addresses, reasons);
        record
    }

    /// Returns whether peers should keep offering a service when this agent stops. A leader's
    /// program loses its term then, so its service must go at once.
    fn outlives_agent(&self, service: &LocalService) -> bool {
        self.phase != Phase::Leaving(Departure::ForGood) && !service.is_of_leader
    }
}

/// Derives a service's published status from its requested status and its worst check. `worst`
/// covers both service and node checks, including maintenance mode.
pub(super) fn status(wanted: ServiceStatus, worst: Option<&Check>) -> ServiceStatus {
    if !wanted.accepts_requests() {
        return wanted;
    }
    let Some(check) = worst else { return wanted };
    if *check.kind() == CheckKind::Maintenance {
        return ServiceStatus::Paused;
    }
    match check.result.health {
        Health::Passing | Health::Presumed => wanted,
        Health::Warning => ServiceStatus::Warning,
        Health::Outdated | Health::Starting => ServiceStatus::Starting,
        Health::Critical => ServiceStatus::Failing,
    }
}

pub(super) fn worst<'a>(checks: impl Iterator<Item = &'a Check>) -> Option<&'a Check> {
    checks.max_by_key(|check| (*check.kind() == CheckKind::Maintenance, check.result.health))
}

/// Returns the failure reason to publish for a check that is not passing.
fn reason(check: &Check) -> Option<String> {
    let is_maintenance = *check.kind() == CheckKind::Maintenance;
    let reason = match (check.id(), check.result.reason.as_str()) {
        // The node's maintenance has one reason for all services.
        (id, _) if id == Scope::Node.maintenance_id() && is_maintenance => return None,
        _ if is_maintenance => describe_maintenance(&check.definition.notes),
        ("", "") => return None,
        ("", reason) => reason.to_owned(),
        (id, "") if check.result.health == Health::Outdated => format!("{id}: no new result yet"),
        (id, "") if check.result.health == Health::Warning => format!("{id}: warning"),
        (id, "") => format!("{id}: critical"),
        (id, reason) => format!("{id}: {reason}"),
    };
    Some(shorten(&reason))
}

fn shorten(reason: &str) -> String {
    if reason.chars().count() <= MAX_REASON_CHARS {
        return reason.to_owned();
    }
    reason.chars().take(MAX_REASON_CHARS - 1).chain(['…']).collect()
}

/// Adds as many addresses and reasons as fit in the record. Addresses take priority because clients
/// need them to connect.
fn add_details(
    record: &mut Record,
    addresses: Vec<(&String, IpAddr)>,
    reasons: Vec<(&String, String)>,
) {
    let mut room = Room::left_in(record);
    for (id, ip) in addresses {
        let service = &record.services[id];
        if service.address().is_none() {
            room.replace(record, service.clone().with_address(&ip.to_string()));
        }
    }
    for (id, reason) in reasons {
        let mut service = record.services[id].clone();
        agent_details_mut(&mut service).reason = Some(reason.into());
        room.replace(record, service);
    }
}

/// The number of bytes by which a record may still grow.
pub(crate) struct Room(usize);

impl Room {
    pub(crate) fn left_in(record: &Record) -> Self {
        Self(MAX_RECORD_BYTES.saturating_sub(record.encoded_len()))
    }

    /// Replaces a service of `record` with a more detailed version, if that fits.
    pub(crate) fn replace(&mut self, record: &mut Record, service: Service) {
        let old_len = encoded_len(&record.services[service.id()]);
        if let Some(rest) = (self.0 + old_len).checked_sub(encoded_len(&service)) {
            self.0 = rest;
            record.services.insert(service);
        }
    }
}

fn encoded_len(service: &Service) -> usize {
    Record::default().with_service(service.clone()).encoded_len()
}
