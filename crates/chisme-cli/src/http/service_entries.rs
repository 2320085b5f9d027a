//! Classifies a snapshot's service instances for the Consul and Prometheus endpoints.

use std::hash::{Hash, Hasher};

use chisme::internal::{MemberExt, SnapshotExt};
use chisme::select::{self, Preference};
use chisme::{Instance, MemberState, ServiceStatus, Snapshot};
use chisme_proto::{agent_details, location};

/// An instance in the catalog, in any status.
#[derive(Clone, Copy, Debug)]
pub(super) struct Entry<'a> {
    pub(super) instance: &'a Instance,
    pub(super) exclusion: Option<Exclusion>,
}

/// Why a running instance should not receive traffic.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum Exclusion {
    NoWeight,
    Suspected,
    Down,
    Left,
    Unreachable,
}

impl Exclusion {
    pub(super) const fn reason(self) -> &'static str {
        match self {
            Self::NoWeight => "its weight is 0",
            Self::Suspected => "its member is suspected",
            Self::Down => "its member is down",
            Self::Left => "its agent has left, and may be restarting",
            Self::Unreachable => "its member is unreachable from this agent",
        }
    }
}

/// Returns the instances grouped by service. If `name` is given, only that service is included.
///
/// Instances that listen on another host's loopback address are omitted, because a client using
/// that address would connect to its own host.
pub(super) fn by_service<'a>(snapshot: &'a Snapshot, name: Option<&str>) -> Vec<Vec<&'a Instance>> {
    match name {
        Some(name) => vec![in_reach(snapshot.all_instances(name))],
        None => snapshot.instances_by_service().map(|(_, all)| in_reach(all)).collect(),
    }
}

fn in_reach(instances: &[Instance]) -> Vec<&Instance> {
    instances.iter().filter(|one| !one.member.is_out_of_reach(&one.service)).collect()
}

/// Returns an entry for each of a service's instances, marking the running instances that
/// [`select::best`] excludes. Ignores `--prefer` because a distant instance is still healthy.
pub(super) fn all<'a>(instances: &[&'a Instance]) -> Vec<Entry<'a>> {
    // `best` preserves the input order, so both lists can be walked in one pass.
    let mut best = select::best(instances, &Preference::default()).into_iter().peekable();
    let mut entries = Vec::with_capacity(instances.len());
    for &instance in instances {
        let is_best = best.next_if(|next| std::ptr::eq(**next, instance)).is_some();
        let exclusion = if is_best { None } else { exclusion(instance) };
        entries.push(Entry { instance, exclusion });
    }
    entries
}

/// Returns the nearest passing instances, as reported by the Consul API.
pub(super) fn passing<'a>(instances: &[&'a Instance], preference: &Preference) -> Vec<Entry<'a>> {
    // The first call to `best` drops suspect and unreachable instances, unless they make up too
    // large a fraction of the service. `Warning` instances must count toward the total, so remove
    // them only after that call. The second call picks the nearest of the remaining instances.
    let mut passing = select::best(instances, &Preference::default());
    passing.retain(|one| one.service.status() == ServiceStatus::Running);
    if passing.is_empty() {
        // An instance with a warning displaces the last view, but this query cannot offer it.
        passing.extend(instances.iter().filter(|one| one.member.is_in_last_view()));
        passing.retain(|one| one.service.status() == ServiceStatus::Running);
    }
    let nearest = select::best(&passing, preference);
    nearest.into_iter().map(|&&instance| Entry { instance, exclusion: None }).collect()
}

/// Returns why an instance was not selected, or `None` if its status already explains that.
fn exclusion(Instance { member, service, .. }: &Instance) -> Option<Exclusion> {
    if !service.status().accepts_requests() {
        None
    } else if service.weight() == 0 {
        Some(Exclusion::NoWeight)
    } else if member.state == MemberState::Suspect {
        Some(Exclusion::Suspected)
    } else if member.state == MemberState::Down {
        Some(Exclusion::Down)
    } else if member.state == MemberState::Left {
        Some(Exclusion::Left)
    } else {
        Some(Exclusion::Unreachable)
    }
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
        service.weight().hash(state);
        service.metadata().hash(state);
        service.reason().hash(state);
        agent_details(service).tagged_addresses.hash(state);
        agent_details(service).enable_tag_override.hash(state);
    }
}

#[cfg(test)]
mod tests {
    use chisme::{Member, Service};
    use chisme_proto::Record;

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
        let mut all: Vec<_> = by_service(&snapshot, None).iter().flat_map(|one| all(one)).collect();
        all.retain(|entry| entry.exclusion == Some(Exclusion::Suspected));
        let excluded: Vec<&str> = all.iter().map(|entry| entry.instance.service.name()).collect();
        assert_eq!(excluded, ["mail", "web"]);

        let web = passing(&by_service(&snapshot, Some("WEB"))[0], &Preference::default());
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
            let alone = Snapshot::new(me, []);
            let last_view = alone.with_listed(vec![down], &alone);

            let web = passing(&by_service(&last_view, Some("web"))[0], &Preference::default());
            let members: Vec<_> = web.iter().map(|one| one.instance.member.name.local()).collect();
            assert_eq!(members, [expected], "{own_status:?}");
        }
    }
}
