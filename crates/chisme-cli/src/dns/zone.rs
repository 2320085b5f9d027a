//! Chooses the records and the response code for a query.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::time::Duration;

use chisme::Instance;
use hickory_proto::op::ResponseCode;
use hickory_proto::rr::RecordType;

use super::directory::Directory;
use super::names;
use super::query::Query;
use crate::config::dns_domain::Domain;

/// The priority of all SRV records. An answer lists only the instances that should get requests.
const PRIORITY: u16 = 1;

/// Returns the known addresses of a host name.
pub(super) type Resolve<'a> = &'a mut dyn FnMut(&str) -> Vec<IpAddr>;

/// The names below a domain.
pub(super) struct Zone {
    /// The domain, in lower case.
    pub(super) domain: String,
    /// How long clients may keep an answer, in seconds.
    pub(super) ttl: u32,
    /// The parts of the domain that have services or members.
    branches: Vec<Branch>,
}

struct Branch {
    domain: String,
    has: Content,
}

#[derive(Clone, Copy)]
enum Content {
    Services,
    Members,
    /// Names that spell an IP address, as targets of SRV records.
    Addresses,
}

/// An answer, before it is written.
pub(super) struct Answer {
    pub(super) code: ResponseCode,
    /// Records of the name that was queried.
    pub(super) records: Vec<Record>,
    /// Where in this name the zone begins that it belongs to, in bytes. None if it belongs to another server.
    pub(super) zone_at: Option<usize>,
}

impl Answer {
    /// Returns SERVFAIL, after which clients keep their last answer or ask another server.
    pub(super) const fn unknown() -> Self {
        Self { code: ResponseCode::ServFail, records: Vec::new(), zone_at: None }
    }
}

/// A record.
#[derive(Clone, Debug)]
pub(super) enum Record {
    /// A or AAAA.
    Address(IpAddr),
    /// CNAME, followed by the addresses of its target.
    Alias(String, Vec<IpAddr>),
    /// SRV, with the addresses of its target.
    Srv(Target),
    /// SOA.
    Soa,
}

/// Where to reach an instance of a service.
#[derive(Clone, Debug)]
pub(super) struct Target {
    pub(super) priority: u16,
    pub(super) weight: u16,
    pub(super) port: u16,
    pub(super) name: String,
    pub(super) addrs: Vec<IpAddr>,
}

impl Zone {
    pub(super) fn new(domain: &Domain, cluster: &str, ttl: Duration) -> Self {
        let domain = domain.to_string();
        let cluster = cluster.to_ascii_lowercase();
        let mut branches = Vec::new();
        // Clients of Consul may name their data centre. Here, this is the cluster.
        for place in [String::new(), format!("{cluster}."), format!("{cluster}.dc.")] {
            let services = format!("service.{place}{domain}");
            let members = format!("node.{place}{domain}");
            branches.push(Branch { domain: services, has: Content::Services });
            branches.push(Branch { domain: members, has: Content::Members });
            branches
                .push(Branch { domain: format!("addr.{place}{domain}"), has: Content::Addresses });
        }
        Self { domain, ttl: u32::try_from(ttl.as_secs()).unwrap_or(u32::MAX), branches }
    }

    /// Answers a query. The answer may have a few more records than fit into `limit` bytes. Without a directory, the agent does
    /// not know the names of its domain.
    pub(super) fn answer(
        &self,
        directory: Option<&Directory>,
        query: &Query,
        limit: usize,
        resolve: Resolve<'_>,
    ) -> Answer {
        let name = query.name.as_str();
        if let Some(code) = query.refusal() {
            return Answer { code, records: Vec::new(), zone_at: None };
        }
        if before(name, &self.domain).is_none() {
            return Answer { code: ResponseCode::Refused, records: Vec::new(), zone_at: None };
        }
        let Some(directory) = directory else { return Answer::unknown() };
        // If a resolver forwards only `service.consul`, it rejects an SOA record of `consul`.
        let mut zone = &self.domain;
        let mut records = None;
        for branch in &self.branches {
            if let Some(name) = before(name, &branch.domain) {
                zone = &branch.domain;
                records = self.find(directory, branch.has, name, query.kind, limit, resolve);
                break;
            }
        }
        if name == zone {
            let has_soa = matches!(query.kind, RecordType::SOA | RecordType::ANY);
            records = Some(if has_soa { vec![Record::Soa] } else { Vec::new() });
        }
        if records.is_none() && self.branches.iter().any(|b| before(&b.domain, name).is_some()) {
            // There are longer names that end with this one.
            records = Some(Vec::new());
        }
        let code = if records.is_some() { ResponseCode::NoError } else { ResponseCode::NXDomain };
        let zone_at = Some(name.len() - zone.len());
        Answer { code, records: records.unwrap_or_default(), zone_at }
    }

    /// Returns the addresses of a name in this zone, which is in lower case.
    pub(super) fn addresses_of(
        &self,
        directory: &Directory,
        name: &str,
        limit: usize,
        resolve: Resolve<'_>,
    ) -> Vec<IpAddr> {
        let mut ips = Vec::new();
        let mut branches = self.branches.iter();
        let Some((content, name)) =
            branches.find_map(|branch| Some((branch.has, before(name, &branch.domain)?)))
        else {
            return ips;
        };
        let records = self.find(directory, content, name, RecordType::ANY, limit, resolve);
        for record in records.unwrap_or_default() {
            match record {
                Record::Address(ip) => ips.push(ip),
                Record::Alias(_, targets) => ips.extend(targets),
                Record::Srv(_) | Record::Soa => {}
            }
        }
        ips
    }

    /// Returns the records of a name. None if there is no such name.
    fn find(
        &self,
        directory: &Directory,
        content: Content,
        name: &str,
        kind: RecordType,
        limit: usize,
        resolve: Resolve<'_>,
    ) -> Option<Vec<Record>> {
        // One more than fits shows that the answer is not complete.
        let most = limit / MIN_RECORD_BYTES + 1;
        match content {
            Content::Members => {
                let members = directory.member(name)?;
                let addrs = members.iter().flat_map(|member| member.service_ips());
                Some(addresses(addrs, kind, most))
            }
            Content::Addresses => Some(addresses([names::to_ip(name)?].into_iter(), kind, most)),
            Content::Services if kind == RecordType::SRV => {
                let instances = directory.instances(name)?;
                let targets =
                    instances.iter().filter_map(|instance| self.target(instance, resolve));
                Some(targets.take(most).map(Record::Srv).collect())
            }
            Content::Services => {
                Some(service_addresses(&directory.instances(name)?, kind, most, resolve))
            }
        }
    }

    /// Returns where to reach an instance. None if it has no port or no address.
    fn target(&self, instance: &Instance, resolve: Resolve<'_>) -> Option<Target> {
        let Instance { member, service } = instance;
        if service.port == 0 {
            return None;
        }
        let addrs = ips(instance, resolve);
        let name = match host_name(instance) {
            Some(host) => host.to_owned(),
            None if addrs.is_empty() => return None,
            None if member.service_ips().eq(addrs.iter().copied()) => {
                format!("{}.node.{}", names::of_member(&member.name), self.domain)
            }
            None => format!("{}.addr.{}", names::of_ip(addrs[0]), self.domain),
        };
        let weight = service.weight;
        let port = service.port;
        Some(Target { priority: PRIORITY, weight, port, name, addrs })
    }
}

/// Returns the address records of a service, or a CNAME if all its instances have one host name.
fn service_addresses(
    instances: &[&Instance],
    kind: RecordType,
    most: usize,
    resolve: Resolve<'_>,
) -> Vec<Record> {
    // A name with a CNAME record has no other records (RFC 1034, section 3.6.2).
    let host = instances.first().and_then(|first| host_name(first));
    if let Some(host) = host
        && instances.iter().all(|one| host_name(one) == Some(host))
    {
        let mut ips = resolve(host);
        ips.retain(|ip| is_queried(*ip, kind));
        ips.truncate(most / 2);
        return vec![Record::Alias(host.to_owned(), ips)];
    }
    let mut all = instances.iter().flat_map(|instance| ips(instance, resolve)).peekable();
    match host {
        // The agent can resolve none of the host names, but the client's resolver may.
        Some(host) if all.peek().is_none() => vec![Record::Alias(host.to_owned(), Vec::new())],
        _ => addresses(all, kind, most),
    }
}

/// Returns the instance's host name without a final dot, if its address is a host name.
fn host_name(instance: &Instance) -> Option<&str> {
    Some(instance.host_name()?.trim_end_matches('.'))
}

fn ips(instance: &Instance, resolve: Resolve<'_>) -> Vec<IpAddr> {
    match host_name(instance) {
        Some(host) => resolve(host),
        None => instance.ips(),
    }
}

const fn is_queried(addr: IpAddr, kind: RecordType) -> bool {
    match kind {
        RecordType::A => addr.is_ipv4(),
        RecordType::AAAA => addr.is_ipv6(),
        RecordType::ANY => true,
        _ => false,
    }
}

/// Returns the records of this type for the addresses, each once.
fn addresses(addrs: impl Iterator<Item = IpAddr>, kind: RecordType, most: usize) -> Vec<Record> {
    let mut known = BTreeSet::new();
    let mut records = Vec::new();
    for addr in addrs {
        if is_queried(addr, kind) && known.insert(addr) {
            records.push(Record::Address(addr));
        }
        if records.len() == most {
            break;
        }
    }
    records
}

/// Returns the part of a name before a domain: empty if they are equal, none if the name ends otherwise.
pub(super) fn before<'a>(name: &'a str, domain: &str) -> Option<&'a str> {
    let rest = name.strip_suffix(domain)?;
    if rest.is_empty() { Some(rest) } else { rest.strip_suffix('.') }
}

/// The length of an A record, the smallest one.
pub(super) const MIN_RECORD_BYTES: usize = 16;
