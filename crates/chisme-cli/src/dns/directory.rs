//! Looks up services and members by DNS name.

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock, Weak};
use std::time::{Duration, Instant};

use chisme::internal::SnapshotExt;
use chisme::{Instance, Member, NodeName, Snapshot};
use rand::seq::SliceRandom;

use super::names;
use crate::agent::catalog::{listed_member, listed_members};
use crate::api::service_tags::has_tag;

/// How long a service name stays in DNS after its last instance is gone. Keeping the name avoids an
/// NXDOMAIN response, after which some clients never retry.
const SERVICE_RETENTION: Duration = Duration::from_secs(600);
const MAX_RETAINED_SERVICES: usize = 1_024;

/// The services and members of one snapshot.
pub(super) struct Directory {
    snapshot: Arc<Snapshot>,
    services: Arc<ServiceNames>,
    members: Arc<MemberNames>,
}

/// Caches the DNS name indexes across queries, since most snapshot changes do not affect them.
#[derive(Default)]
pub(super) struct NameCache {
    /// The last snapshot seen.
    ///
    /// This is a weak reference because a strong one would force the node to clone the snapshot on
    /// every change. `Arc::make_mut` moves the snapshot to a new allocation if a weak reference
    /// exists, so comparing pointers is enough to detect a change.
    snapshot: Weak<Snapshot>,
    services: Arc<ServiceNames>,
    members: Arc<MemberNames>,
}

#[derive(Default)]
struct ServiceNames {
    /// The service names that `tree` was built from.
    source: Vec<String>,
    tree: Tree<KnownService>,
    /// The next time at which a service without instances is due to be removed from `tree`.
    expires: Option<Instant>,
}

#[derive(Default)]
struct MemberNames {
    /// The member names that `tree` is built from, and whether each member is up.
    source: Vec<(NodeName, bool)>,
    /// Maps each DNS name to the member's index in `source`, or to `None` if several members
    /// share the name. Built lazily because most queries are for services.
    tree: OnceLock<Tree<Option<usize>>>,
}

/// A service that has a DNS name.
struct KnownService {
    name: String,
    /// When the service was first seen without instances.
    gone_since: Option<Instant>,
}

impl NameCache {
    pub(super) fn directory(&mut self, snapshot: Arc<Snapshot>) -> Directory {
        if self.snapshot.as_ptr() != Arc::as_ptr(&snapshot) {
            self.snapshot = Arc::downgrade(&snapshot);
            self.refresh_services(&snapshot);
            self.refresh_members(&snapshot);
        }
        Directory {
            snapshot,
            services: Arc::clone(&self.services),
            members: Arc::clone(&self.members),
        }
    }

    fn refresh_services(&mut self, snapshot: &Snapshot) {
        let now = Instant::now();
        let current = snapshot.listed_services();
        if self.services.source == current && self.services.expires.is_none_or(|at| now < at) {
            return;
        }
        let mut tree = Tree::default();
        for (in_dns, name) in names::of_services(current.iter().copied()) {
            tree.0.insert(
                reversed(&in_dns),
                KnownService { name: name.to_owned(), gone_since: None },
            );
        }
        tree.remember(&self.services.tree, now);
        let oldest = tree.0.values().filter_map(|service| service.gone_since).min();
        let expires = oldest.map(|since| since + SERVICE_RETENTION);
        let source = current.into_iter().map(String::from).collect();
        self.services = Arc::new(ServiceNames { source, tree, expires });
    }

    fn refresh_members(&mut self, snapshot: &Snapshot) {
        let listed = listed_members(snapshot);
        let current = listed.iter().map(|one| (&one.name, one.state.is_up()));
        let known = self.members.source.iter().map(|(name, is_up)| (name, *is_up));
        if known.eq(current.clone()) {
            return;
        }
        let source = current.map(|(name, is_up)| (name.clone(), is_up)).collect();
        self.members = Arc::new(MemberNames { source, tree: OnceLock::new() });
    }
}

impl Directory {
    /// Looks up a member by DNS name, without the `node.DOMAIN` suffix.
    ///
    /// Returns `None` if the name does not exist. Returns an empty list if the name is ambiguous,
    /// or if it exists only because it has subdomains.
    pub(super) fn member(&self, name: &str) -> Option<Vec<&Member>> {
        let members = self.members.tree.get_or_init(|| members(&self.snapshot));
        match members.get(name) {
            Some(Some(index)) => {
                let (name, _) = &self.members.source[*index];
                Some(Vec::from_iter(listed_member(&self.snapshot, name)))
            }
            Some(None) => Some(Vec::new()),
            None => members.has_below(name).then(Vec::new),
        }
    }

    /// Looks up a service by DNS name, without the `service.DOMAIN` suffix.
    ///
    /// Returns the instances that should receive traffic, in weighted random order, or `None` if
    /// the name does not exist.
    pub(super) fn instances(&self, queried: &str) -> Option<Vec<&Instance>> {
        if let Some((name, protocol)) = names::split_srv(queried) {
            // Like Consul, accept a tag in place of the protocol.
            let tag = if matches!(protocol, "tcp" | "udp") { None } else { Some(protocol) };
            return self.select(self.services.tree.get(name)?, tag);
        }
        // Service names may contain dots, so find the longest suffix that names a service. Anything
        // before that suffix is a tag.
        let mut name = queried;
        loop {
            if let Some(service) = self.services.tree.get(name) {
                let tag = queried.strip_suffix(name).and_then(|before| before.strip_suffix('.'));
                return self.select(service, tag);
            }
            let Some((_, shorter)) = name.split_once('.') else { break };
            name = shorter;
        }
        // Treat a bare protocol label such as `_tcp` as an existing name, because some resolvers
        // query it before `_billing._tcp`.
        let is_protocol = queried.starts_with('_') && !queried.contains('.');
        (is_protocol || self.services.tree.has_below(queried)).then(Vec::new)
    }

    /// Returns the preferred instances among those that have `tag`. Returns `None` if the service
    /// has instances but none of them, healthy or not, has the tag.
    fn select(&self, service: &KnownService, tag: Option<&str>) -> Option<Vec<&Instance>> {
        let mut listed = self.snapshot.listed_instances(&service.name);
        if let Some(tag) = tag
            && !listed.is_empty()
        {
            listed.retain(|one| has_tag(&one.service, tag));
            if listed.is_empty() {
                return None;
            }
        }
        let selection = self.snapshot.select(&listed, &self.snapshot.preference());
        Some(shuffled(selection.offered(&listed).into_iter().copied().collect()))
    }
}

/// Shuffles `instances` so that an instance's chance of being first is proportional to its weight.
fn shuffled(mut instances: Vec<&Instance>) -> Vec<&Instance> {
    if instances.array_windows().all(|[a, b]| a.service.weight() == b.service.weight()) {
        instances.shuffle(&mut rand::rng());
        return instances;
    }
    let mut drawn: Vec<_> =
        instances.iter().map(|&one| (draw(one.service.weight()), one)).collect();
    drawn.sort_unstable_by(|a, b| a.0.total_cmp(&b.0));
    drawn.into_iter().map(|(_, instance)| instance).collect()
}

/// Draws a sort key from an exponential distribution with rate `weight`. An instance with twice the
/// weight gets the smallest key twice as often.
fn draw(weight: u16) -> f64 {
    -rand::random::<f64>().ln() / f64::from(weight)
}

fn members(snapshot: &Snapshot) -> Tree<Option<usize>> {
    let mut members = Tree::default();
    let mut hosts = Tree::default();
    let mut short_names = Tree::default();
    let mut host_names = Tree::default();
    let mut whole_names = Tree::default();
    for (index, member) in listed_members(snapshot).into_iter().enumerate() {
        let tree = if member.state.is_up() { &mut short_names } else { &mut members };
        tree.add(&names::of(member.name.local()), index);
        if member.state.is_up() {
            let host = member.name.host();
            hosts.add(&names::of(host), index);
            if let Some((short_host, _)) = host.split_once('.') {
                hosts.add(&names::of(short_host), index);
            }
        }
        host_names.add(&names::host_name(&member.name), index);
        whole_names.add(&names::of_member(&member.name), index);
    }
    // Later entries win a name collision. Members that are up override members that are down, and
    // full names override everything else because SRV records point to them.
    members.0.append(&mut hosts.0);
    members.0.append(&mut short_names.0);
    members.0.append(&mut host_names.0);
    members.0.append(&mut whole_names.0);
    members
}

/// A map keyed by DNS name. Labels are stored in reverse order, so a name's subdomains are
/// adjacent.
struct Tree<T>(BTreeMap<String, T>);

impl<T> Tree<T> {
    fn get(&self, name: &str) -> Option<&T> {
        self.0.get(&reversed(name))
    }

    /// Returns whether the tree contains a subdomain of `name`.
    fn has_below(&self, name: &str) -> bool {
        let start = format!("{}.", reversed(name));
        let next = self.0.range(start.clone()..).next();
        next.is_some_and(|(longer, _)| longer.starts_with(&start))
    }
}

impl Tree<KnownService> {
    /// Copies the services that are in `last` but missing from this tree, unless their retention
    /// period has ended.
    fn remember(&mut self, last: &Self, now: Instant) {
        let mut remembered = 0;
        for (name, service) in &last.0 {
            let gone_since = service.gone_since.unwrap_or(now);
            let is_forgotten = now.duration_since(gone_since) >= SERVICE_RETENTION;
            if self.0.contains_key(name) || is_forgotten || remembered == MAX_RETAINED_SERVICES {
                continue;
            }
            remembered += 1;
            let gone = KnownService { name: service.name.clone(), gone_since: Some(gone_since) };
            self.0.insert(name.clone(), gone);
        }
    }
}

impl Tree<Option<usize>> {
    /// Adds a member's index under `name`, or marks the name as ambiguous if it is already taken.
    fn add(&mut self, name: &str, index: usize) {
        let entry = self.0.entry(reversed(name));
        entry.and_modify(|known| *known = None).or_insert(Some(index));
    }
}

impl<T> Default for Tree<T> {
    fn default() -> Self {
        Self(BTreeMap::new())
    }
}

fn reversed(name: &str) -> String {
    let parts: Vec<&str> = name.rsplit('.').collect();
    parts.join(".")
}

#[cfg(test)]
mod tests {
    use chisme::Service;
    use chisme::internal::Record;
    use chisme::test_util::{MemberFixture, SnapshotFixture};

    use super::*;

    #[test]
    fn names_follow_a_snapshot_that_changes_in_place() {
        let mut cache = NameCache::default();
        let mut snapshot = Arc::new(Snapshot::new(Member::started("m@h", 1), []));
        assert_eq!(cache.directory(Arc::clone(&snapshot)).member("a"), None);

        let mut newcomer = Member::started("a@h", 1);
        newcomer.set_record(Record::default().with_service(Service::new("web", 80)).into());
        *Arc::make_mut(&mut snapshot) = Snapshot::new(Member::started("m@h", 1), [newcomer]);
        let directory = cache.directory(snapshot);
        assert_eq!(directory.instances("web").expect("a service").len(), 1);
        for name in ["a", "m"] {
            assert_eq!(directory.member(name).expect("a member")[0].name.local(), name);
        }
    }
}
