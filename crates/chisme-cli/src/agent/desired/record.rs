//! Computes the status of each service, and the record that the node publishes.

use std::net::IpAddr;

use chisme::{MAX_RECORD_BYTES, Record, Service, ServiceStatus};

use super::check::{Check, CheckKind, Health};
use super::state::DesiredState;

/// The key in the metadata of a service that holds the reason why its checks do not pass.
pub(crate) const FAILURE_KEY: &str = "check";

/// The maximum length of that reason, in characters. It travels to all members.
const MAX_REASON_CHARS: usize = 120;

/// The bytes that encode the lengths of a metadata key, a reason and the longer map, at most.
const LENGTH_BYTES: usize = 6;

impl DesiredState {
    /// Returns the worst result of the checks in a service's registration, whatever its status.
    pub(crate) fn health_of(&self, id: &str) -> Option<Health> {
        let active = self.services.get(id)?.active()?;
        Some(worst(active.checks.iter())?.result.health)
    }

    /// Returns the record that the node publishes. It has the reasons of failures, and the
    /// addresses that probes have found, as far as they fit.
    pub(crate) fn record(&self) -> Record {
        let mut record = Record::default().with_tags((&self.tags).into());
        let mut addresses = Vec::new();
        let mut reasons = Vec::new();
        let of_node = worst(self.node_checks.values());
        for (id, service) in &self.services {
            let Some(active) = service.active() else { continue };
            let own: Vec<&Check> = active.checks.iter().chain(service.checks.values()).collect();
            let worst = worst(own.iter().copied().chain(of_node));
            let status = status(active.wanted_status(), worst);
            record.services.insert(active.definition.clone().status(status));

            if let Some(ip) = own.iter().find_map(|check| check.result.address) {
                addresses.push((id, ip));
            }
            if status != active.wanted_status()
                && let Some(reason) = worst.and_then(reason)
            {
                reasons.push((id, reason));
            }
        }
        add_details(&mut record, addresses, reasons);
        record
    }
}

/// A service is running if it is wanted to run, none of its checks fails, and there is no
/// maintenance. `worst` is the worst of its checks and those of the node.
fn status(wanted: ServiceStatus, worst: Option<&Check>) -> ServiceStatus {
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
        Health::Starting => ServiceStatus::Starting,
        Health::Critical => ServiceStatus::Failing,
    }
}

fn worst<'a>(checks: impl Iterator<Item = &'a Check>) -> Option<&'a Check> {
    checks.max_by_key(|check| (*check.kind() == CheckKind::Maintenance, check.result.health))
}

/// Returns what other members learn about a check that does not pass.
fn reason(check: &Check) -> Option<String> {
    let output = &check.result.output;
    let reason = match (check.id(), output.as_str()) {
        _ if *check.kind() == CheckKind::Maintenance => return None,
        ("", "") => return None,
        ("", _) => output.clone(),
        (id, "") if check.result.health == Health::Warning => format!("{id}: warning"),
        (id, "") => format!("{id}: critical"),
        (id, _) => format!("{id}: {output}"),
    };
    Some(reason.chars().take(MAX_REASON_CHARS).collect())
}

/// Adds what fits. Addresses come first, because clients depend on them.
fn add_details(
    record: &mut Record,
    addresses: Vec<(&String, IpAddr)>,
    reasons: Vec<(&String, String)>,
) {
    let mut room = MAX_RECORD_BYTES.saturating_sub(record.encoded_len());
    for (id, ip) in addresses {
        let address = ip.to_string();
        let service = &record.services[id];
        if !has_own_address(service)
            && let Some(rest) = room.checked_sub(address.len())
        {
            room = rest;
            record.services.insert(service.clone().address(&address));
        }
    }
    for (id, reason) in reasons {
        let Some(rest) = room.checked_sub(FAILURE_KEY.len() + reason.len() + LENGTH_BYTES) else {
            continue;
        };
        room = rest;
        record.services.insert(record.services[id].clone().metadata(FAILURE_KEY, &reason));
    }
}

/// Returns whether a service names its host, instead of using the addresses of its node.
pub(crate) fn has_own_address(service: &Service) -> bool {
    let address = &service.address;
    !address.is_empty() && !address.parse::<IpAddr>().is_ok_and(|ip| ip.is_unspecified())
}
