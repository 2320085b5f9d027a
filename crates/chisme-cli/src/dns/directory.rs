//! Looks up services and members by DNS name.

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock, Weak};
use std::time::{Duration, Instant};

use chisme::{Instance, Member, NodeName, Snapshot, select};
use rand::seq::SliceRandom;

use super::names;
use crate::api::service_tags::has_tag;

/// How long a service is known after its last instance is gone, and how many such services are. Some clients do not query again for
/// a name that does not exist.
const SERVICE_RETENTION: Duration = Duration::from_secs(600);
const MAX_RETAINED_SERVICES: usize = 1_024;

/// The services and members of one snapshot.
pub(super) struct Directory {
    snapshot: Arc<Snapshot>,
    services: Arc<ServiceNames>,
    members: Arc<MemberNames>,
}

/// Keeps the DNS names from one query to the next. Most changes of the view leave them as they are.
#[derive(Default)]
pub(super) struct NameCache {
    /// A strong reference would make the node copy its snapshot for each change. While this weak
    /// one exists, `Arc::make_mut` moves a changed snapshot, so the address identifies its content.
    snapshot: Weak<Snapshot>,
    services: Arc<ServiceNames>,
    members: Arc<MemberNames>,
}

#[derive(Default)]
struct ServiceNames {
    /// The services from which the tree was built.
    source: Vec<String>,
    tree: Tree<Offered>,
    /// When the first service without instances is forgotten.
    expires: Option<Instant>,
}

#[derive(Default)]
struct MemberNames {
    /// The members from which the tree is built, and whether each is up.
    source: Vec<(NodeName, bool)>,
    /// The position of each member in the snapshot, or `None` if several members have the name.
    /// Built on first use, because most queries are about services.
    tree: OnceLock<Tree<Option<usize>>>,
}

/// A service that has a DNS name.
struct Offered {
    name: String,
    /// When it was first seen without instances.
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
        let current: Vec<&str> = snapshot.instances_by_service().map(|(name, _)| name).collect();
        if self.services.source == current && self.services.expires.is_none_or(|at| now < at) {
            return;
        }
        let mut tree = Tree::default();
        for (in_dns, name) in names::of_services(current.iter().copied()) {
            tree.0.insert(reversed(&in_dns), Offered { name: name.to_owned(), gone_since: None });
        }
        tree.remember(&self.services.tree, now);
        let oldest = tree.0.values().filter_map(|offered| offered.gone_since).min();
        let expires = oldest.map(|since| since + SERVICE_RETENTION);
        let source = current.into_iter().map(String::from).collect();
        self.services = Arc::new(ServiceNames { source, tree, expires });
    }

    fn refresh_members(&mut self, snapshot: &Snapshot) {
        let members = snapshot.members().iter();
        let source: Vec<_> = members.map(|one| (one.name.clone(), one.state.is_up())).collect();
        if self.members.source != source {
            self.members = Arc::new(MemberNames { source, tree: OnceLock::new() });
        }
    }
}

impl Directory {
    /// Returns the member with a name before `node.DOMAIN`. The list is empty if several members have it, or if it is only
    /// the end of longer names. None if no member has it.
    pub(super) fn member(&self, name: &str) -> Option<Vec<&Member>> {
        let members = self.members.tree.get_or_init(|| members(&self.snapshot));
        match members.get(name) {
            Some(Some(place)) => Some(vec![&self.snapshot.members()[*place]]),
            Some(None) => Some(Vec::new()),
            None => members.has_below(name).then(Vec::new),
        }
    }

    /// Returns the instances for a name before `service.DOMAIN` that should get requests, shuffled
    /// by weight. None if there is no such name.
    pub(super) fn instances(&self, queried: &str) -> Option<Vec<&Instance>> {
        if let Some((name, protocol)) = queried.rsplit_once("._")
            && let Some(name) = name.strip_prefix('_')
        {
            // `_NAME._tcp` as in RFC 2782. Consul allows a tag instead of the protocol.
            let tag = if matches!(protocol, "tcp" | "udp") { None } else { Some(protocol) };
            return self.select(self.services.tree.get(name)?, tag);
        }
        // The name of a service may have dots, so the longest one counts. A tag stands before it.
        let mut name = queried;
        loop {
            if let Some(service) = self.services.tree.get(name) {
                let tag = queried.strip_suffix(name).and_then(|before| before.strip_suffix('.'));
                return self.select(service, tag);
            }
            let Some((_, shorter)) = name.split_once('.') else { break };
            name = shorter;
        }
        // Some resolvers ask for `_tcp` before they ask for `_billing._tcp`.
        let is_protocol = queried.starts_with('_') && !queried.contains('.');
        (is_protocol || self.services.tree.has_below(queried)).then(Vec::new)
    }

    /// Returns the best group of the instances with this tag. None if no instance has the tag, in
    /// whatever status.
    fn select(&self, offered: &Offered, tag: Option<&str>) -> Option<Vec<&Instance>> {
        let all = self.snapshot.all_instances(&offered.name);
        let preference = self.snapshot.preference();
        let Some(tag) = tag else { return Some(shuffled(select::best(all, &preference))) };
        let tagged: Vec<_> = all.iter().filter(|one| has_tag(&one.service, tag)).collect();
        if tagged.is_empty() && !all.is_empty() {
            return None;
        }
        Some(shuffled(select::best(&tagged, &preference).into_iter().copied().collect()))
    }
}

/// Shuffles instances so that each comes first in proportion to its weight.
fn shuffled(mut instances: Vec<&Instance>) -> Vec<&Instance> {
    if instances.windows(2).all(|pair| pair[0].service.weight == pair[1].service.weight) {
        instances.shuffle(&mut rand::rng());
        return instances;
    }
    let mut drawn: Vec<_> = instances.iter().map(|&one| (draw(one.service.weight), one)).collect();
    drawn.sort_unstable_by(|a, b| a.0.total_cmp(&b.0));
    drawn.into_iter().map(|(_, instance)| instance).collect()
}

/// Returns a random number, which is smaller on average if the weight is higher. An instance with twice the weight has the
/// smallest number twice as often.
fn draw(weight: u16) -> f64 {
    -rand::random::<f64>().ln() / f64::from(weight)
}

fn members(snapshot: &Snapshot) -> Tree<Option<usize>> {
    let mut members = Tree::default();
    let mut short_names = Tree::default();
    let mut host_names = Tree::default();
    let mut whole_names = Tree::default();
    for (place, member) in snapshot.members().iter().enumerate() {
        let tree = if member.state.is_up() { &mut short_names } else { &mut members };
        tree.add(&names::of(member.name.local()), place);
        host_names.add(&names::host_name(&member.name), place);
        whole_names.add(&names::of_member(&member.name), place);
    }
    // Short names of members that are up replace those of members that are down. Whole names are
    // the targets of SRV records, so they replace all others.
    members.0.append(&mut short_names.0);
    members.0.append(&mut host_names.0);
    members.0.append(&mut whole_names.0);
    members
}

/// Entries by name. The parts of each name are in reverse order, so all names below another one follow it.
struct Tree<T>(BTreeMap<String, T>);

impl<T> Tree<T> {
    fn get(&self, name: &str) -> Option<&T> {
        self.0.get(&reversed(name))
    }

    /// Returns whether a longer name ends with this one.
    fn has_below(&self, name: &str) -> bool {
        let start = format!("{}.", reversed(name));
        let next = self.0.range(start.clone()..).next();
        next.is_some_and(|(longer, _)| longer.starts_with(&start))
    }
}

impl Tree<Offered> {
    /// Adds the services of an earlier directory that are gone since.
    fn remember(&mut self, last: &Self, now: Instant) {
        let mut remembered = 0;
        for (name, offered) in &last.0 {
            let gone_since = offered.gone_since.unwrap_or(now);
            let is_forgotten = now.duration_since(gone_since) >= SERVICE_RETENTION;
            if self.0.contains_key(name) || is_forgotten || remembered == MAX_RETAINED_SERVICES {
                continue;
            }
            remembered += 1;
            let gone = Offered { name: offered.name.clone(), gone_since: Some(gone_since) };
            self.0.insert(name.clone(), gone);
        }
    }
}

impl Tree<Option<usize>> {
    /// Adds a member. A name that several members have stands for none of them.
    fn add(&mut self, name: &str, place: usize) {
        let entry = self.0.entry(reversed(name));
        entry.and_modify(|known| *known = None).or_insert(Some(place));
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
    use chisme::{Record, Service};

    use super::*;

    #[test]
    fn names_follow_a_snapshot_that_changes_in_place() {
        let mut cache = NameCache::default();
        let mut snapshot = Arc::new(Snapshot::new(Member::started("m@h", 1), []));
        assert_eq!(cache.directory(Arc::clone(&snapshot)).member("a"), None);

        let mut newcomer = Member::started("a@h", 1);
        newcomer.record = Record::default().with_service(Service::new("web", 80)).into();
        Arc::make_mut(&mut snapshot).keep_listed(vec![newcomer]);
        let directory = cache.directory(snapshot);
        assert_eq!(directory.instances("web").expect("a service").len(), 1);
        for name in ["a", "m"] {
            assert_eq!(directory.member(name).expect("a member")[0].name.local(), name);
        }
    }
}
