//! Resolves A, AAAA and SRV records with the system's name servers and search list, or with
//! configured name servers.
//!
//! Nothing is cached. Each query re-reads the system settings, because a node may start before the
//! network is configured.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use chisme_proto::MAX_SEEDS;
use hickory_resolver::Hosts;
use hickory_resolver::proto::op::Query;
pub(super) use hickory_resolver::proto::rr::RecordType;
use hickory_resolver::proto::rr::{Name, RData};

use super::lookup::{Target, is_own};
use super::{SeedError, name_servers};
use crate::system::os;

/// The maximum number of targets to resolve per SRV name.
const MAX_TARGETS: usize = 128;

const DNS_PORT: u16 = 53;

/// A DNS client. Clones share their state.
#[derive(Clone, Debug)]
pub(super) struct Dns {
    /// The user-configured name servers. If empty, the system's name servers are used.
    chosen_servers: Arc<[SocketAddr]>,
    /// Maps each name to its fully qualified form, as of the last successful lookup. Holds at most
    /// [`MAX_SEEDS`] entries.
    resolved_names: Arc<Mutex<BTreeMap<String, Name>>>,
}

/// The name servers and search rules from `/etc/resolv.conf`.
struct Settings {
    servers: Vec<SocketAddr>,
    search: Vec<Name>,
    /// For names with fewer dots than this, the search domains are tried first.
    ndots: usize,
}

impl Dns {
    pub(super) fn new(chosen_servers: Vec<SocketAddr>) -> Self {
        Self { chosen_servers: chosen_servers.into(), resolved_names: Arc::default() }
    }

    /// Resolves `host` for one address family. Also checks the hosts file, because the system
    /// resolver is not always used.
    pub(super) async fn addresses(
        self,
        host: String,
        family: RecordType,
    ) -> Result<Vec<IpAddr>, SeedError> {
        let listed = hosts_file(&host, &[family]);
        // If the hosts file lists only this host's own addresses, query DNS too. Several containers
        // may use the same service name as their host name, but each container's hosts file has
        // only its own address.
        if listed.iter().any(|ip| !is_own(*ip)) {
            return Ok(listed);
        }
        match self.query(&host, family).await {
            Ok(found) => Ok(found.iter().filter_map(RData::ip_addr).chain(listed).collect()),
            Err(_) if !listed.is_empty() => Ok(listed),
            Err(error) => Err(error),
        }
    }

    /// Returns the SRV targets of `name`, sorted by priority and then by descending weight. RFC
    /// 2782 calls for a weighted random choice, but that is unnecessary because a node dials all
    /// targets.
    pub(super) async fn targets(&self, name: &str) -> Result<Vec<Target>, SeedError> {
        let mut records = Vec::new();
        for data in self.query(name, RecordType::SRV).await? {
            // Skip the target ".", which means that the service is not available (RFC 2782).
            if let RData::SRV(srv) = data
                && !srv.target.is_root()
            {
                records.push(srv);
            }
        }
        if records.is_empty() {
            return Err(SeedError::NoData);
        }
        records.sort_by_key(|srv| (srv.priority, u16::MAX - srv.weight));
        records.truncate(MAX_TARGETS);
        let mut targets = Vec::new();
        for srv in records {
            targets.push(Target { host: srv.target.to_ascii(), port: srv.port });
        }
        Ok(targets)
    }

    /// Returns the fully qualified form of `name` from the last successful lookup. If no lookup has
    /// succeeded yet, returns all the forms that would be tried.
    pub(super) fn full_names(&self, name: &str) -> Vec<String> {
        if let Some(found) = self.resolved_names().get(name) {
            return vec![found.to_ascii()];
        }
        let tried = self.settings().full_names(name).unwrap_or_default();
        tried.iter().map(Name::to_ascii).collect()
    }

    /// Queries each fully qualified form of `name` in turn and returns the first non-empty answer.
    async fn query(&self, name: &str, kind: RecordType) -> Result<Vec<RData>, SeedError> {
        let settings = self.settings();
        let mut worst = SeedError::NoSuchName;
        for full_name in settings.full_names(name)? {
            match name_servers::query(&settings.servers, &full_name, kind).await {
                Ok(found) => {
                    self.remember_full_name(name, full_name);
                    return Ok(found);
                }
                // Ignore REFUSED for single-label names, because systemd-resolved declines to look
                // them up.
                Err(error) if full_name.num_labels() == 1 && name_servers::is_refusal(&error) => {}
                Err(error) => worst = std::cmp::max_by_key(worst, error, SeedError::severity),
            }
        }
        Err(worst)
    }

    fn settings(&self) -> Settings {
        if self.chosen_servers.is_empty() {
            return Settings::parse(&os::resolv_conf());
        }
        Settings { servers: self.chosen_servers.to_vec(), search: Vec::new(), ndots: 1 }
    }

    fn remember_full_name(&self, name: &str, full_name: Name) {
        let mut resolved_names = self.resolved_names();
        resolved_names.insert(name.to_owned(), full_name);
        if resolved_names.len() > MAX_SEEDS {
            resolved_names.pop_first();
        }
    }

    fn resolved_names(&self) -> MutexGuard<'_, BTreeMap<String, Name>> {
        self.resolved_names.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Settings {
    /// Parses `resolv.conf`, ignoring invalid lines and domains.
    fn parse(text: &[u8]) -> Self {
        let text = String::from_utf8_lossy(text);
        let (config, _errors) = resolv_conf::Config::parse_with_errors(text.as_bytes());
        let mut servers = Vec::new();
        for server in &config.nameservers {
            servers.push(SocketAddr::new(server.into(), DNS_PORT));
        }
        if servers.is_empty() {
            servers.push((Ipv4Addr::LOCALHOST, DNS_PORT).into());
        }
        let domains = config.get_last_search_or_domain();
        let search = domains.filter_map(|domain| Name::from_ascii(domain).ok()).collect();
        Self { servers, search, ndots: config.ndots as usize }
    }

    /// Returns the fully qualified names to try for `name`, in the order given by resolv.conf(5).
    fn full_names(&self, name: &str) -> Result<Vec<Name>, SeedError> {
        let mut plain = Name::from_ascii(name).map_err(|e| SeedError::Other(e.to_string()))?;
        if plain.is_fqdn() {
            return Ok(vec![plain]);
        }
        let mut names = Vec::new();
        for domain in &self.search {
            // Skip the domain if the combined name would be too long.
            names.extend(plain.clone().append_domain(domain));
        }
        plain.set_fqdn(true);
        if name.matches('.').count() >= self.ndots || plain.is_localhost() {
            names.insert(0, plain);
        } else {
            names.push(plain);
        }
        Ok(names)
    }
}

/// Resolves `localhost` and hosts file entries without a DNS query. IPv4 addresses come first.
pub(super) fn local_addresses(host: &str) -> Vec<IpAddr> {
    // `localhost` always resolves to loopback (RFC 6761, section 6.3).
    if host.eq_ignore_ascii_case("localhost") {
        return vec![Ipv4Addr::LOCALHOST.into(), Ipv6Addr::LOCALHOST.into()];
    }
    hosts_file(host, &[RecordType::A, RecordType::AAAA])
}

fn hosts_file(host: &str, families: &[RecordType]) -> Vec<IpAddr> {
    let (Ok(name), Ok(hosts)) = (host.parse::<Name>(), Hosts::from_system()) else {
        return Vec::new();
    };
    let mut found = Vec::new();
    for &family in families {
        if let Some(lookup) = hosts.lookup_static_host(&Query::query(name.clone(), family)) {
            found.extend(lookup.answers().iter().filter_map(|record| record.data.ip_addr()));
        }
    }
    found
}
