//! The state file format, which confines corruption to the affected entries.
//!
//! Each entry is one line: a checksum, a space and JSON. An entry holds the tags, a node check, or
//! a service with all its checks. An index at both ends of the file identifies corrupt or missing
//! entries. Entries are separated by blank lines so that one corrupt newline cannot merge them.
//!
//! Loading fails closed: a lost check or drain is replaced by a critical check.
//!
//! Later 0.1.x releases must read what this one saves, so give each new field a `serde` default.
//! The tests load `state_of_0_1.txt` to check that.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::Hasher;
use std::sync::Arc;

use fnv::FnvHasher;
use serde::{Deserialize, Serialize};

use super::change::Scope;
use super::check::{Check, CheckKind};
use super::service::{LocalService, Source};
use super::state::DesiredState;
use super::step::Step;

const LOST_REASON: &str = "lost with a damaged entry of the agent's state file";

/// The result of loading a state file.
#[derive(Debug, Default)]
pub(crate) struct Loaded {
    pub(crate) state: DesiredState,
    /// Operator-facing descriptions of the entries that could not be restored.
    pub(crate) lost: Vec<String>,
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Entry {
    Index(Index),
    Tags { present: BTreeMap<String, String>, configured: BTreeMap<String, String> },
    NodeCheck(Check),
    Service { id: String, service: Arc<LocalService> },
}

/// Lists the entries that the file should contain.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
struct Index {
    has_tags: bool,
    node_checks: BTreeSet<String>,
    /// Maps each service ID to the IDs of the placeholder checks to create if its entry is lost.
    services: BTreeMap<String, BTreeSet<String>>,
}

impl DesiredState {
    /// Serializes the state for the state file, or returns `None` if there is nothing to save.
    pub(crate) fn to_file(&self) -> Option<Vec<u8>> {
        let index = self.index();
        if index == Index::default() {
            return None;
        }
        let mut entries = vec![Entry::Index(index.clone())];
        if index.has_tags {
            let configured = self.configured_tags.clone();
            entries.push(Entry::Tags { present: self.tags.clone(), configured });
        }
        for check in self.node_checks.values() {
            entries.push(Entry::NodeCheck(check.clone()));
        }
        for (id, service) in &self.services {
            entries.push(Entry::Service { id: id.clone(), service: Arc::clone(service) });
        }
        entries.push(Entry::Index(index));

        let mut file = String::new();
        for entry in entries {
            let json = serde_json::to_string(&entry).expect("the type serializes to JSON");
            file += &format!("{} {json}\n\n", checksum(&json));
        }
        Some(file.into_bytes())
    }

    /// Parses a state file, recovering all intact entries.
    pub(crate) fn from_file(file: &[u8]) -> Loaded {
        let mut state = Self::default();
        let mut index = None;
        for entry in file.split(|byte| *byte == b'\n').filter_map(parse_line) {
            match entry {
                Entry::Index(found) => index = Some(found),
                Entry::Tags { present, configured } => {
                    state.tags = present;
                    state.configured_tags = configured;
                }
                Entry::NodeCheck(check) => _ = state.node_checks.insert(check.id().into(), check),
                Entry::Service { id, service } => _ = state.services.insert(id, service),
            }
        }
        let Some(index) = index else {
            // Without an index we cannot tell what was lost. Mark all services as failing, because
            // the node may have been in maintenance mode.
            state.add_lost_check(&Scope::Node, Scope::Node.lost_check_id());
            return Loaded { state, lost: vec!["an unknown number of entries".to_owned()] };
        };
        let lost = state.replace_missing(index);
        Loaded { state, lost }
    }

    /// Returns messages that tell the operator about each [`CheckKind::Lost`] placeholder and how
    /// to clear it.
    pub(crate) fn lost_checks(&self) -> Vec<String> {
        let mut problems = Vec::new();
        for (id, check) in &self.node_checks {
            if *check.kind() == CheckKind::Lost {
                let advice = if *id == Scope::Node.maintenance_id() {
                    "check the services, and run `chisme maintenance off`".to_owned()
                } else {
                    format!("register it again, or send PUT /v1/agent/check/deregister/{id}")
                };
                problems.push(format!(
                    "all services fail, because the node's check {id} was {LOST_REASON}: {advice}"
                ));
            }
        }
        for (id, service) in &self.services {
            let lost = service.checks.values().find(|check| *check.kind() == CheckKind::Lost);
            let Some(lost) = lost else { continue };
            let reason = &lost.result.reason;
            problems.push(match service.active() {
                Some(_) => format!(
                    "the service {id} fails for lack of a check ({reason}): register it again with its checks, or run `chisme services status {id} running`"
                ),
                None => format!(
                    "the service {id} was {LOST_REASON}: register it again, or run `chisme services deregister {id}`"
                ),
            });
        }
        problems
    }

    fn index(&self) -> Index {
        let mut services = BTreeMap::new();
        for (id, service) in &self.services {
            let mut checks: BTreeSet<String> = service.checks.keys().cloned().collect();
            if has_runtime_override(service) {
                checks.insert(Scope::Service(id.clone()).lost_check_id());
            }
            services.insert(id.clone(), checks);
        }
        Index {
            has_tags: !self.tags.is_empty() || !self.configured_tags.is_empty(),
            node_checks: self.node_checks.keys().cloned().collect(),
            services,
        }
    }

    /// Adds critical placeholder checks for entries that are listed in the index but failed to
    /// load. Returns a description of each missing entry.
    fn replace_missing(&mut self, index: Index) -> Vec<String> {
        let mut lost = Vec::new();
        if index.has_tags && self.tags.is_empty() && self.configured_tags.is_empty() {
            lost.push("the tags".to_owned());
        }
        for id in index.node_checks {
            if !self.node_checks.contains_key(&id) {
                lost.push(format!("the node's check {id}"));
                self.add_lost_check(&Scope::Node, id);
            }
        }
        for (id, checks) in index.services {
            if self.services.contains_key(&id) {
                continue;
            }
            lost.push(format!("the service {id}"));
            let scope = Scope::Service(id);
            for check_id in checks {
                self.add_lost_check(&scope, check_id);
            }
        }
        lost
    }

    fn add_lost_check(&mut self, scope: &Scope, id: String) {
        let lost = Check::lost(id.clone(), LOST_REASON, Step::default());
        self.checks_mut(scope).entry(id).or_insert(lost);
    }
}

/// Returns whether the service was registered or changed at runtime, for example by a drain. If
/// its entry were lost, neither the configuration file nor a lease renewal would restore it.
fn has_runtime_override(service: &LocalService) -> bool {
    let is_from_file = service.active().is_some_and(|active| active.source == Source::File);
    if service.configured.is_some() && !is_from_file {
        return true;
    }
    if service.active().is_some_and(|active| active.source == Source::Request) {
        return true;
    }
    service.registrations.iter().any(|one| one.status != one.definition.status())
}

fn parse_line(line: &[u8]) -> Option<Entry> {
    let (sum, json) = str::from_utf8(line).ok()?.split_once(' ')?;
    if sum != checksum(json) {
        return None;
    }
    serde_json::from_str(json).ok()
}

/// Returns the FNV-1a hash in hex. This hash detects any single-byte change.
fn checksum(json: &str) -> String {
    let mut hasher = FnvHasher::default();
    hasher.write(json.as_bytes());
    format!("{:016x}", hasher.finish())
}
