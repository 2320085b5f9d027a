//! Classifies a snapshot's service instances as Consul's lists show them.

use std::hash::{Hash, Hasher};

use chisme::internal::{MemberExt, Reason, SnapshotExt, agent_details, location};
use chisme::select::Preference;
use chisme::{Instance, ServiceStatus, Snapshot};

/// An instance in the catalog, in any status.
#[derive(Clone, Copy, Debug)]
pub(super) struct Entry<'a> {
    pub(super) instance: &'a Instance,
    /// Why the instance gets no requests, unless its own status says so.
    pub(super) exclusion: Option<Reason>,
}

/// Returns an entry for each of a service's instances. Ignores `--prefer` because a distant
/// instance is still healthy.
pub(super) fn all<'a>(snapshot: &Snapshot, instances: &[&'a Instance]) -> Vec<Entry<'a>> {
    let selection = snapshot.select(instances, &Preference::default());
    let mut entries = Vec::with_capacity(instances.len());
    for (&instance, reason) in instances.iter().zip(selection.reasons()) {
        let exclusion = reason.filter(|reason| *reason != Reason::NotRunning);
        entries.push(Entry { instance, exclusion });
    }
    entries
}

/// Returns the nearest passing instances, as reported by the Consul API.
pub(super) fn passing<'a>(snapshot: &Snapshot, instances: &[&'a Instance]) -> Vec<Entry<'a>> {
    // Instances with a warning count towards the majorities of the rule, so remove them only after
    // a first selection. The second picks the nearest of the remaining instances.
    let mut entries = all(snapshot, instances);
    entries.retain(|entry| entry.instance.service.status() == ServiceStatus::Running);
    // An instance with a warning displaces the last view, but this query cannot offer it. So keep
    // the last view for the second selection.
    entries.retain(|entry| entry.exclusion.is_none_or(Reason::is_last_resort));
    let passing: Vec<_> = entries.iter().map(|entry| entry.instance).collect();
    let nearest = snapshot.select(&passing, &snapshot.preference()).offered(&passing);
    nearest.into_iter().map(|&instance| Entry { instance, exclusion: None }).collect()
}

/// Hashes every field that can appear in a response, so that blocking queries detect any change.
impl Hash for Entry<'_> {
    fn hash<H: Hasher>(&self, state: &mut H) {
        let Instance { member, service, .. } = self.instance;
        self.exclusion.hash(state);
        member.name.as_str().hash(state);
        for ip in member.service_ips() {
            ip.hash(state);
        }
        member.tags().hash(state);
        member.maintenance().hash(state);
        member.state.is_up().hash(state);
        service.name().hash(state);
        service.id().hash(state);
        location(service).hash(state);
        service.tags().hash(state);
        service.version().hash(state);
        service.port().hash(state);
        service.status().hash(state);
        service.is_slow().hash(state);
        service.weight().hash(state);
        service.metadata().hash(state);
        service.reason().hash(state);
        agent_details(service).extension.hash(state);
    }
}

#[cfg(test)]
mod tests {
    use crate::agent::catalog::by_service;
    use std::time::Duration;

    use chisme::internal::{Record, Retention};
    use chisme::test_util::{MemberFixture, SnapshotFixture};
    use chisme::{Member, MemberState, NodeState, Service};

    use super::*;

    #[test]
    fn suspected_member_is_excluded_only_where_enough_instances_remain() {
        let [mut suspect, me, other] = ["a@h", "b@h", "c@h"].map(|name| {
            let mut member = Member::started(name, 1);
            let record = Record::default().with_service(Service::new("mail", 25));
            member.set_record(record.with_service(Service::new("web", 80)).into());
            member
        });
        suspect.state = MemberState::Suspect;
        let only_there = Service::new("db", 5432);
        suspect.set_record(Record::clone(suspect.record()).with_service(only_there).into());
        let snapshot = Snapshot::new(other, [me, suspect]);
        let mut all: Vec<_> =
            by_service(&snapshot, None).iter().flat_map(|one| all(&snapshot, one)).collect();
        all.retain(|entry| entry.exclusion == Some(Reason::Suspected));
        let excluded: Vec<&str> = all.iter().map(|entry| entry.instance.service.name()).collect();
        assert_eq!(excluded, ["mail", "web"]);

        let web = passing(&snapshot, &by_service(&snapshot, Some("WEB"))[0]);
        let members: Vec<&str> =
            web.iter().map(|entry| entry.instance.member.name.local()).collect();
        assert_eq!(members, ["b", "c"]);
    }

    #[test]
    fn last_view_passes_only_if_no_other_instance_does() {
        for (own_status, expected) in [
            (ServiceStatus::Running, "a"),
            (ServiceStatus::Warning, "b"),
            (ServiceStatus::Failing, "b"),
        ] {
            let [mut me, mut down] = ["a@h", "b@h"].map(|name| Member::started(name, 1));
            let web = Service::new("web", 80);
            me.set_record(
                Record::default().with_service(web.clone().with_status(own_status)).into(),
            );
            down.set_record(Record::default().with_service(web).into());
            down.state = MemberState::Down;
            let retention = Retention { stale_timeout: Duration::MAX, ..Retention::default() };
            let last_view = Snapshot::new(me, [down]).seen_by(retention, NodeState::CutOff);

            let web = passing(&last_view, &by_service(&last_view, Some("web"))[0]);
            let members: Vec<_> = web.iter().map(|one| one.instance.member.name.local()).collect();
            assert_eq!(members, [expected], "{own_status:?}");
        }
    }
}
