//! Tracks which hosts lead a job or own keys, so that faults can aim at them.

use std::collections::{BTreeMap, BTreeSet};

use chisme::test_util::ReadRight;
use chisme_proto::{Right, Subject};
use chisme_test::internal::HostId;

/// A host that leads a job, or owns some keys of a service.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Holder {
    pub(crate) subject: Subject,
    pub(crate) host: HostId,
}

#[derive(Default)]
pub(crate) struct Leases {
    /// Each host's latest candidacy for each subject.
    candidacies: BTreeMap<Holder, ReadRight>,
    /// The holders as of the last call to `update`.
    pub(crate) holders: BTreeSet<Holder>,
}

/// The difference between two ticks.
#[derive(Default)]
pub(crate) struct Changes {
    pub(crate) gained: Vec<Holder>,
    pub(crate) lost: Vec<Holder>,
}

impl Leases {
    pub(crate) fn add(&mut self, candidate: Holder, right: ReadRight) {
        self.candidacies.insert(candidate, right);
    }

    pub(crate) fn remove_host(&mut self, host: HostId) {
        self.candidacies.retain(|candidate, _| candidate.host != host);
        self.holders.retain(|holder| holder.host != host);
    }

    pub(crate) fn update(&mut self) -> Changes {
        let mut changes = Changes::default();
        for (candidate, right) in &self.candidacies {
            let holds = match right() {
                Some(Right::Lead(_)) => true,
                Some(Right::AssignKeys { own, .. }) => own.in_force().is_some(),
                None => false,
            };
            if holds && !self.holders.contains(candidate) {
                self.holders.insert(candidate.clone());
                changes.gained.push(candidate.clone());
            } else if !holds && self.holders.remove(candidate) {
                changes.lost.push(candidate.clone());
            }
        }
        changes
    }

    pub(crate) fn holders_of(&self, subject: &Subject) -> Vec<HostId> {
        let holders = self.holders.iter().filter(|holder| holder.subject == *subject);
        holders.map(|holder| holder.host).collect()
    }

    /// Returns a job that the host leads, or else a service whose keys it owns.
    pub(crate) fn held_by(&self, host: HostId) -> Option<&Subject> {
        let held = self.holders.iter().filter(|holder| holder.host == host);
        held.map(|holder| &holder.subject).min_by_key(|subject| matches!(subject, Subject::Keys(_)))
    }
}

/// Returns what a holder of `subject` is called.
pub(crate) fn title(subject: &Subject) -> String {
    match subject {
        Subject::Job(job) => format!("the leader of {job}"),
        Subject::Keys(service) => format!("a key owner of {service}"),
    }
}
