//! Looks up services and members by DNS name.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use chisme::select::{self, Candidate};
use chisme::{Member, Service, Snapshot};

use super::names;
use crate::api::service_tags::has_tag;

/// How long a service is known after its last instance is gone, and how many such services are. Some clients do not query again for
/// a name that does not exist.
const SERVICE_RETENTION: Duration = Duration::from_secs(600);
const MAX_RETAINED_SERVICES: usize = 1_024;

/// The services and members of one snapshot.
pub(super) struct Directory {
    snapshot: Arc<Snapshot>,
    services: Tree<Offered>,
    /// The place of each member in the snapshot, or none if several members have the name. Most queries are about services,
    /// so this is made when somebody asks for a member.
    members: OnceLock<Tree<Option<usize>>>,
}

/// A service, and the places of the members that offer it.
struct Offered {
    name: String,
    members: Vec<usize>,
    /// When this was first seen without members.
    gone_since: Option<Instant>,
}

/// An instance of a service.
#[derive(Clone, Copy)]
pub(super) struct Instance<'a> {
    pub(super) member: &'a Member,
    pub(super) service: &'a Service,
}

impl Candidate for Instance<'_> {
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

impl Instance<'_> {
    pub(super) fn ips(&self) -> Vec<IpAddr> {
        self.member.ips_of(self.service)
    }

    /// Returns the address of the service without a final dot, if that is a host name.
    pub(super) fn host_name(&self) -> Option<&str> {
        let address = self.service.address.trim_end_matches('.');
        if address.is_empty() || address.parse::<IpAddr>().is_ok() { None } else { Some(address) }
    }
}

impl Directory {
    /// Services of the `last` directory that nobody offers any more stay known for a while.
    pub(super) fn new(snapshot: Arc<Snapshot>, last: Option<&Self>) -> Self {
        let mut services = services(&snapshot);
        if let Some(last) = last {
            services.remember(&last.services, Instant::now());
        }
        Self { snapshot, services, members: OnceLock::new() }
    }

    /// Returns whether this is the directory of `snapshot`.
    pub(super) fn is_of(&self, snapshot: &Arc<Snapshot>) -> bool {
        Arc::ptr_eq(&self.snapshot, snapshot)
    }

    /// Returns the member with a name before `node.DOMAIN`. The list is empty if several members have it, or if it is only
    /// the end of longer names. None if no member has it.
    pub(super) fn member(&self, name: &str) -> Option<Vec<&Member>> {
        let members = self.members.get_or_init(|| members(&self.snapshot));
        match members.get(name) {
            Some(Some(place)) => Some(vec![&self.snapshot.members()[*place]]),
            Some(None) => Some(Vec::new()),
            None => members.has_below(name).then(Vec::new),
        }
    }

    /// Returns the instances for a name before `service.DOMAIN` that should get requests, shuffled
    /// by weight. None if there is no such name.
    pub(super) fn instances(&self, queried: &str) -> Option<Vec<Instance<'_>>> {
        if let Some((name, protocol)) = queried.rsplit_once("._")
            && let Some(name) = name.strip_prefix('_')
        {
            // `_NAME._tcp` as in RFC 2782. Consul allows a tag instead of the protocol.
            let tag = if matches!(protocol, "tcp" | "udp") { None } else { Some(protocol) };
            return self.select(self.services.get(name)?, tag);
        }
        // The name of a service may have dots, so the longest one counts. A tag stands before it.
        let mut name = queried;
        loop {
            if let Some(service) = self.services.get(name) {
                let tag = queried.strip_suffix(name).and_then(|before| before.strip_suffix('.'));
                return self.select(service, tag);
            }
            let Some((_, shorter)) = name.split_once('.') else { break };
            name = shorter;
        }
        // Some resolvers ask for `_tcp` before they ask for `_billing._tcp`.
        let is_protocol = queried.starts_with('_') && !queried.contains('.');
        (is_protocol || self.services.has_below(queried)).then(Vec::new)
    }

    /// Returns the best group of the instances with this tag. None if no instance has the tag, in
    /// whatever status.
    fn select(&self, offered: &Offered, tag: Option<&str>) -> Option<Vec<Instance<'_>>> {
        let mut all = self.all_instances(offered);
        all.retain(|one| tag.is_none_or(|tag| has_tag(one.service, tag)));
        if all.is_empty() && !offered.members.is_empty() {
            return None;
        }
        let mut drawn = Vec::new();
        for &instance in select::best(&all, &self.snapshot.preference()) {
            drawn.push((draw(instance.service.weight), instance));
        }
        drawn.sort_unstable_by(|a, b| a.0.total_cmp(&b.0));
        Some(drawn.into_iter().map(|(_, instance)| instance).collect())
    }

    fn all_instances(&self, offered: &Offered) -> Vec<Instance<'_>> {
        let mut all = Vec::new();
        for &place in &offered.members {
            let member = &self.snapshot.members()[place];
            for service in member.record.services.values() {
                if service.has_name(&offered.name) {
                    all.push(Instance { member, service });
                }
            }
        }
        all
    }
}

/// Returns a random number, which is smaller on average if the weight is higher. An instance with twice the weight has the
/// smallest number twice as often.
fn draw(weight: u16) -> f64 {
    -rand::random::<f64>().ln() / f64::from(weight)
}

fn services(snapshot: &Snapshot) -> Tree<Offered> {
    let mut places: BTreeMap<String, Vec<usize>> = BTreeMap::new();
    for (place, member) in snapshot.members().iter().enumerate() {
        for service in member.record.services.values() {
            let members = places.entry(service.name.to_ascii_lowercase()).or_default();
            if members.last() != Some(&place) {
                members.push(place);
            }
        }
    }
    let mut services = Tree::default();
    for (in_dns, name) in names::of_services(places.keys().map(String::as_str)) {
        let members = places[name].clone();
        services.0.insert(
            reversed(&in_dns),
            Offered { name: name.to_owned(), members, gone_since: None },
        );
    }
    services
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
            let (name_of_service, members) = (offered.name.clone(), Vec::new());
            let gone = Offered { name: name_of_service, members, gone_since: Some(gone_since) };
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
