//! Selects service instances from a snapshot, for the Consul and Prometheus endpoints.

use std::hash::{Hash, Hasher};

use chisme::{Member, Service, Snapshot};

use super::json_list::InstanceKey;

/// A service in the catalog, in any status.
#[derive(Clone, Copy, Debug)]
pub(super) struct Entry<'a> {
    pub(super) member: &'a Member,
    pub(super) service: &'a Service,
    pub(super) key: InstanceKey,
}

/// Returns the entries of one service, or of all, sorted by member. Those in doubt come last, because they may not answer.
/// The case of the name does not count, as in DNS. All agents that see the same members return the same list.
pub(super) fn entries<'a>(snapshot: &'a Snapshot, name: Option<&str>) -> Vec<Entry<'a>> {
    let mut entries = Vec::new();
    for (member_index, member) in snapshot.members().iter().enumerate() {
        for (service_index, service) in member.record.services.values().enumerate() {
            if name.is_none_or(|name| name.eq_ignore_ascii_case(&service.name)) {
                let key = InstanceKey::new(member_index, service_index);
                entries.push(Entry { member, service, key });
            }
        }
    }
    entries.sort_by_key(|entry| entry.member.is_in_doubt());
    entries
}

/// Returns the positions of the entries, which do not borrow the snapshot.
pub(super) fn keys(entries: &[Entry<'_>]) -> Vec<InstanceKey> {
    entries.iter().map(|entry| entry.key).collect()
}

/// Covers all that an answer can contain. So if the hash of a list stays the same, the answer does, too.
impl Hash for Entry<'_> {
    fn hash<H: Hasher>(&self, state: &mut H) {
        let Self { member, service, .. } = self;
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
    use chisme::{MemberState, Record};

    use super::*;

    #[test]
    fn entries_on_suspected_members_come_last() {
        let [mut suspect, me, other] = ["a@h", "b@h", "c@h"].map(|name| {
            let mut member = Member::started(name, 1);
            let record = Record::default().with_service(Service::new("mail", 25));
            member.record = record.with_service(Service::new("web", 80)).into();
            member
        });
        suspect.state = MemberState::Suspect;
        let snapshot = Snapshot::new(other, [me, suspect]);
        let mut found = Vec::new();
        for entry in entries(&snapshot, Some("web")) {
            found.push((entry.member.name.local(), entry.service.port));
        }
        assert_eq!(found, [("b", 80), ("c", 80), ("a", 80)]);
        assert_eq!(entries(&snapshot, None).len(), 6);
        assert!(entries(&snapshot, Some("billing")).is_empty());
    }
}
