//! Selects service instances from a snapshot, for the Consul and Prometheus endpoints.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{Hash, Hasher};

use chisme::select::{self, Candidate, Preference};
use chisme::{Member, MemberState, Service, ServiceStatus, Snapshot};

use super::json_list::InstanceKey;

/// A service in the catalog, in any status.
#[derive(Clone, Copy, Debug)]
pub(super) struct Entry<'a> {
    pub(super) member: &'a Member,
    pub(super) service: &'a Service,
    pub(super) key: InstanceKey,
    /// Set by [`mark_exclusions`].
    pub(super) exclusion: Option<Exclusion>,
}

impl Entry<'_> {
    /// Returns whether all its checks pass in the Consul API.
    pub(super) fn is_passing(&self) -> bool {
        self.service.status == ServiceStatus::Running && self.exclusion.is_none()
    }
}

/// Why a running instance gets no requests.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum Exclusion {
    NoWeight,
    Suspected,
    Unreachable,
}

impl Exclusion {
    pub(super) const fn reason(self) -> &'static str {
        match self {
            Self::NoWeight => "its weight is 0",
            Self::Suspected => "its member is suspected",
            Self::Unreachable => "its member is unreachable from this agent",
        }
    }
}

/// Returns the entries of one service, or of all, sorted by member. Services at a loopback address
/// of another host are left out, because a client would call itself.
pub(super) fn entries<'a>(snapshot: &'a Snapshot, name: Option<&str>) -> Vec<Entry<'a>> {
    let mut entries = Vec::new();
    for (member_index, member) in snapshot.members().iter().enumerate() {
        for (service_index, service) in member.record.services.values().enumerate() {
            if name.is_none_or(|name| service.has_name(name)) && !member.is_out_of_reach(service) {
                let key = InstanceKey::new(member_index, service_index);
                entries.push(Entry { member, service, key, exclusion: None });
            }
        }
    }
    entries
}

/// Keeps only the best group of each service.
pub(super) fn retain_best(entries: &mut Vec<Entry<'_>>, preference: &Preference) {
    let best = best_keys(entries, preference);
    entries.retain(|entry| best.contains(&entry.key));
}

/// Marks the running entries that are not in the best group of their service. Distance is no
/// fault, so the preference does not apply.
pub(super) fn mark_exclusions(entries: &mut [Entry<'_>]) {
    let best = best_keys(entries, &Preference::default());
    for entry in entries {
        if !entry.service.status.accepts_requests() || best.contains(&entry.key) {
            continue;
        }
        entry.exclusion = Some(if entry.service.weight == 0 {
            Exclusion::NoWeight
        } else if entry.member.state == MemberState::Suspect {
            Exclusion::Suspected
        } else {
            Exclusion::Unreachable
        });
    }
}

fn best_keys(entries: &[Entry<'_>], preference: &Preference) -> BTreeSet<InstanceKey> {
    let mut services: BTreeMap<String, Vec<&Entry<'_>>> = BTreeMap::new();
    for entry in entries {
        services.entry(entry.service.name.to_ascii_lowercase()).or_default().push(entry);
    }
    let mut keys = BTreeSet::new();
    for instances in services.values() {
        keys.extend(select::best(instances, preference).iter().map(|entry| entry.key));
    }
    keys
}

impl Candidate for Entry<'_> {
    fn member(&self) -> &Member {
        self.member
    }

    fn weight(&self) -> u16 {
        self.service.weight
    }

    fn service(&self) -> Option<&Service> {
        Some(self.service)
    }
}

/// Returns the positions of the entries, which do not borrow the snapshot.
pub(super) fn keys(entries: &[Entry<'_>]) -> Vec<InstanceKey> {
    entries.iter().map(|entry| entry.key).collect()
}

/// Covers all that an answer can contain. So if the hash of a list stays the same, the answer does, too.
impl Hash for Entry<'_> {
    fn hash<H: Hasher>(&self, state: &mut H) {
        let Self { member, service, exclusion, .. } = self;
        exclusion.hash(state);
        member.name.as_str().hash(state);
        for ip in member.service_ips() {
            ip.hash(state);
        }
        member.record.tags.hash(state);
        member.state.is_up().hash(state);
        service.name.hash(state);
        service.id.hash(state);
        service.address.hash(state);
        service.tags.hash(state);
        service.version.hash(state);
        service.port.hash(state);
        service.status.hash(state);
        service.weight.hash(state);
        service.metadata.hash(state);
    }
}

#[cfg(test)]
mod tests {
    use chisme::Record;

    use super::*;

    #[test]
    fn suspected_member_is_excluded_only_where_enough_instances_remain() {
        let [mut suspect, me, other] = ["a@h", "b@h", "c@h"].map(|name| {
            let mut member = Member::started(name, 1);
            let record = Record::default().with_service(Service::new("mail", 25));
            member.record = record.with_service(Service::new("web", 80)).into();
            member
        });
        suspect.state = MemberState::Suspect;
        let only_there = Service::new("db", 5432);
        suspect.record = Record::clone(&suspect.record).with_service(only_there).into();
        let snapshot = Snapshot::new(other, [me, suspect]);
        let mut all = entries(&snapshot, None);
        mark_exclusions(&mut all);
        all.retain(|entry| entry.exclusion == Some(Exclusion::Suspected));
        let excluded: Vec<&str> = all.iter().map(|entry| entry.service.name.as_str()).collect();
        assert_eq!(excluded, ["mail", "web"]);

        let mut web = entries(&snapshot, Some("WEB"));
        retain_best(&mut web, &Preference::default());
        let members: Vec<&str> = web.iter().map(|entry| entry.member.name.local()).collect();
        assert_eq!(members, ["b", "c"]);
    }
}
