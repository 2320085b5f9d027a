//! Looks up services and members by DNS name.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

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

/// A running instance of a service.
pub(super) struct Instance<'a> {
    pub(super) member: &'a Member,
    pub(super) service: &'a Service,
    /// The priority of its SRV record: 1 if it is near, 2 if not, 3 if its member is suspected or unreachable.
    pub(super) priority: u16,
    /// The place among instances of the same priority: the smallest comes first.
    sort_key: f64,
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

    /// Returns the running instances for a name before `service.DOMAIN`, in the order in which clients should take them. None
    /// if there is no such name.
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

    /// Returns the running instances with this tag. None if no instance has the tag, in whatever status.
    fn select(&self, offered: &Offered, tag: Option<&str>) -> Option<Vec<Instance<'_>>> {
        let mut is_known = offered.members.is_empty();
        let mut instances = Vec::new();
        for (member, service) in self.all_instances(offered) {
            if tag.is_some_and(|tag| !has_tag(service, tag)) {
                continue;
            }
            is_known = true;
            // An instance with the weight 0 gets no requests.
            if service.status.accepts_requests() && service.weight > 0 {
                let priority = self.priority(member);
                instances.push(Instance {
                    member,
                    service,
                    priority,
                    sort_key: draw(service.weight),
                });
            }
        }
        instances.sort_unstable_by(|a, b| {
            a.priority.cmp(&b.priority).then_with(|| a.sort_key.total_cmp(&b.sort_key))
        });
        is_known.then_some(instances)
    }

    fn all_instances(&self, offered: &Offered) -> Vec<(&Member, &Service)> {
        let mut all = Vec::new();
        for &place in &offered.members {
            let member = &self.snapshot.members()[place];
            let services = member.record.services.values();
            all.extend(services.filter(|one| one.name == offered.name).map(|one| (member, one)));
        }
        all
    }

    fn priority(&self, member: &Member) -> u16 {
        let home = self.snapshot.local().zone();
        if member.is_in_doubt() {
            3
        } else if home.is_none() || member.zone() == home {
            1
        } else {
            2
        }
    }
}

/// Returns a random number, which is smaller on average if the weight is higher. An instance with twice the weight has the
/// smallest number twice as often.
fn draw(weight: u16) -> f64 {
    -rand::random::<f64>().ln() / f64::from(weight)
}

fn services(snapshot: &Snapshot) -> Tree<Offered> {
    let mut places: BTreeMap<&str, Vec<usize>> = BTreeMap::new();
    for (place, member) in snapshot.members().iter().enumerate() {
        for service in member.record.services.values() {
            let members = places.entry(&service.name).or_default();
            if members.last() != Some(&place) {
                members.push(place);
            }
        }
    }
    let mut services = Tree::default();
    for (in_dns, name) in names::of_services(places.keys().copied()) {
        let members = places.remove(name).unwrap_or_default();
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
    let mut whole_names = Tree::default();
    for (place, member) in snapshot.members().iter().enumerate() {
        let tree = if member.state.is_up() { &mut short_names } else { &mut members };
        tree.add(&names::of(member.name.local()), place);
        whole_names.add(&names::of_member(&member.name), place);
    }
    // Short names of members that are up replace those of members that are down, and whole names replace both.
    members.0.append(&mut short_names.0);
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
