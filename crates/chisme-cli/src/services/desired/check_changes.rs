//! Finds the checks that differ between two states, in what the Consul API shows of them.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::check::Check;
use super::service::{Checks, LocalService};
use super::state::DesiredState;

/// Where checks were added, removed or changed.
#[derive(Debug, Default)]
pub(crate) struct CheckChanges {
    pub(crate) has_node_checks: bool,
    /// The lowercase names of the services.
    pub(crate) services: BTreeSet<String>,
}

impl CheckChanges {
    pub(crate) fn between(old: &DesiredState, new: &DesiredState) -> Self {
        let has_node_checks = !are_same(&old.node_checks, &new.node_checks);
        let mut services = BTreeSet::new();
        for (one, other) in [(old, new), (new, old)] {
            for (id, service) in &one.services {
                if other.services.get(id).is_some_and(|other| has_same_checks(service, other)) {
                    continue;
                }
                let name = service.active().map(|active| active.definition.name());
                services.extend(name.map(|name| name.to_ascii_lowercase()));
            }
        }
        Self { has_node_checks, services }
    }
}

fn has_same_checks(one: &Arc<LocalService>, other: &Arc<LocalService>) -> bool {
    // States share each service until it is modified.
    if Arc::ptr_eq(one, other) {
        return true;
    }
    // A check also shows the name and the tags of its service.
    let definitions = [one, other].map(|service| service.active().map(|one| &one.definition));
    definitions[0] == definitions[1] && are_same(&one.checks, &other.checks)
}

fn are_same(one: &Checks, other: &Checks) -> bool {
    one.len() == other.len() && one.values().zip(other.values()).all(is_same)
}

fn is_same((one, other): (&Check, &Check)) -> bool {
    one.definition == other.definition
        && one.result == other.result
        && one.output() == other.output()
}
