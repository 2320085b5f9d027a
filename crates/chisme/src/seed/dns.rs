//! Resolves A, AAAA and SRV records with the system's name servers and search list, or with
//! configured name servers.
//!
//! Nothing is cached. Each query re-reads the system settings, because a node may start before the
//! network is configured.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use chisme_proto::MAX_SEEDS;
use hickory_resolver::proto::op::ResponseCode;
pub(super) use hickory_resolver::proto::rr::RecordType;
use hickory_resolver::proto::rr::domain::usage::{INVALID, ONION};
use hickory_resolver::proto::rr::{Name, RData};
use tokio::task::JoinSet;
use tokio::time::timeout;

use super::SeedError;
use super::lookup::{Target, is_own};
use super::name_servers::{self, Records, Server, has_code};
use super::query_limit::{QueryLimit, Wanted};
use crate::system::os;

/// The maximum number of targets to resolve per SRV name.
const MAX_TARGETS: usize = 128;

const DNS_PORT: u16 = 53;

/// The limits and the default timeout of resolv.conf(5).
const MAX_SYSTEM_SERVERS: usize = 3;
const MAX_TIMEOUT_SECONDS: u32 = 30;
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(5);

/// How long to wait for one name of the search list before also asking for the next. A dead server
/// then costs its timeout once, not once for each name.
const SEARCH_STAGGER: Duration = Duration::from_millis(500);

/// The name servers that a query goes to.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Servers {
    InOrder,
    /// Only the server at this position in the list.
    Spare(usize),
}

/// A DNS client. Clones share their state.
#[derive(Clone, Debug)]
pub(super) struct Dns {
    /// The user-configured name servers. If empty, the system's name servers are used.
    chosen_servers: Arc<[SocketAddr]>,
    /// Maps each name to its fully qualified form, as of the last successful lookup. Holds at most
    /// [`MAX_SEEDS`] entries.
    resolved_names: Arc<Mutex<BTreeMap<String, Name>>>,
    limit: Arc<QueryLimit>,
}

/// The name servers and search rules from `/etc/resolv.conf`.
struct Settings {
    servers: Vec<Server>,
    search: Vec<Name>,
    /// For names with fewer dots than this, the search domains are tried first.
    ndots: usize,
}

impl Dns {
    pub(super) fn new(chosen_servers: Vec<SocketAddr>) -> Self {
        Self {
            chosen_servers: chosen_servers.into(),
            resolved_names: Arc::default(),
            limit: Arc::new(QueryLimit::new()),
        }
    }

    /// Returns the servers to ask for a seed: all in order, and each later server on its own.
    pub(super) fn seed_servers(&self) -> Vec<Servers> {
        let spares = (1..self.settings().servers.len()).map(Servers::Spare);
        spares.chain([Servers::InOrder]).collect()
    }

    /// Resolves `host` as the host's resolver does, apart from the hosts file.
    pub(super) async fn host_addresses(&self, host: &str) -> Result<Vec<IpAddr>, SeedError> {
        let found = self.query(host, Wanted::Host, Servers::InOrder).await?;
        Ok(found.iter().filter_map(RData::ip_addr).collect())
    }

    /// Resolves a seed for one address family. `listed` has its addresses in the hosts file.
    pub(super) async fn seed_addresses(
        self,
        host: String,
        mut listed: Vec<IpAddr>,
        family: RecordType,
        servers: Servers,
    ) -> Result<Vec<IpAddr>, SeedError> {
        listed.retain(|ip| ip.is_ipv4() == (family == RecordType::A));
        // If the hosts file lists only this host's own addresses, query DNS too. Several containers
        // may use the same service name as their host name, but each container's hosts file has
        // only its own address.
        if listed.iter().any(|ip| !is_own(*ip)) {
            return Ok(listed);
        }
        match self.query(&host, Wanted::Seed(family), servers).await {
            // A node that is its only seed starts a cluster, which a spare must not decide.
            Ok(found) if servers != Servers::InOrder && lists_only_this_host(&found) => {
                Err(SeedError::NoData)
            }
            Ok(found) => Ok(found.iter().filter_map(RData::ip_addr).chain(listed).collect()),
            Err(_) if !listed.is_empty() => Ok(listed),
            Err(error) => Err(error),
        }
    }

    /// Returns the SRV targets of `name`, sorted by priority and then by descending weight. RFC
    /// 2782 calls for a weighted random choice, but that is unnecessary because a node dials all
    /// targets.
    pub(super) async fn targets(
        self,
        name: String,
        servers: Servers,
    ) -> Result<Vec<Target>, SeedError> {
        let mut records = Vec::new();
        for data in self.query(&name, Wanted::Seed(RecordType::SRV), servers).await? {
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

    /// Returns the records of the first fully qualified form of `name` that has any.
    async fn query(&self, name: &str, wanted: Wanted, servers: Servers) -> Records {
        let settings = self.settings();
        let names = settings.full_names(name)?;
        let plain_labels = names.iter().map(Name::num_labels).min();
        let mut search = Search::new(self, &settings, servers, &names, wanted);
        let mut worst = SeedError::NoSuchName;
        let mut skips_domains = false;
        for (index, full_name) in names.iter().enumerate() {
            let has_domain = Some(full_name.num_labels()) != plain_labels;
            if has_domain && skips_domains {
                continue;
            }
            let error = match search.answer(index).await {
                Ok(found) => {
                    if servers == Servers::InOrder {
                        self.remember_full_name(name, full_name.clone());
                    }
                    return Ok(found);
                }
                Err(error) => error,
            };
            // systemd-resolved declines to look up single-label names.
            if full_name.num_labels() == 1 && has_code(&error, ResponseCode::Refused) {
                continue;
            }
            // glibc tries no further domain after a timeout or REFUSED. A seed goes on, because a
            // wrong contact does no harm.
            if wanted == Wanted::Host && has_domain {
                skips_domains = !error.is_conclusive() && !has_code(&error, ResponseCode::ServFail);
            }
            worst = std::cmp::max_by_key(worst, error, SeedError::severity);
        }
        Err(worst)
    }

    fn settings(&self) -> Settings {
        if self.chosen_servers.is_empty() {
            return Settings::parse(&os::resolv_conf());
        }
        let mut servers = Vec::new();
        for (position, &addr) in self.chosen_servers.iter().enumerate() {
            servers.push(Server { addr, position, timeout: DEFAULT_TIMEOUT });
        }
        Settings { servers, search: Vec::new(), ndots: 1 }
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

/// The queries for the names of a search list.
struct Search<'a> {
    dns: &'a Dns,
    servers: Arc<[Server]>,
    names: &'a [Name],
    wanted: Wanted,
    /// The answer for each name that has been asked for.
    answers: Vec<Option<Records>>,
    tasks: JoinSet<(usize, Records)>,
}

impl<'a> Search<'a> {
    fn new(
        dns: &'a Dns,
        settings: &Settings,
        servers: Servers,
        names: &'a [Name],
        wanted: Wanted,
    ) -> Self {
        let servers = match servers {
            Servers::InOrder => &settings.servers,
            Servers::Spare(index) => settings.servers.get(index..=index).unwrap_or_default(),
        };
        Self {
            dns,
            servers: servers.into(),
            names,
            wanted,
            answers: Vec::new(),
            tasks: JoinSet::new(),
        }
    }

    /// Waits for the answer for one name. If that takes long, asks for the later names meanwhile.
    async fn answer(&mut self, index: usize) -> Records {
        loop {
            if let Some(answer) = self.answers.get_mut(index).and_then(Option::take) {
                return answer;
            }
            self.ask_for_next_name();
            match timeout(SEARCH_STAGGER, self.tasks.join_next()).await {
                Ok(Some(Ok((ended, answer)))) => self.answers[ended] = Some(answer),
                Ok(_) => return Err(SeedError::Other("the query was cancelled".to_owned())),
                Err(_) => {}
            }
        }
    }

    fn ask_for_next_name(&mut self) {
        let index = self.answers.len();
        let Some(name) = self.names.get(index).cloned() else { return };
        let servers = Arc::clone(&self.servers);
        let wanted = self.wanted;
        self.answers.push(None);
        let limit = Arc::clone(&self.dns.limit);
        self.tasks.spawn(async move {
            (index, name_servers::query(&servers, &name, wanted, &limit).await)
        });
    }
}

impl Settings {
    /// Parses `resolv.conf`, ignoring invalid lines and domains.
    fn parse(text: &[u8]) -> Self {
        let text = String::from_utf8_lossy(text);
        let (config, _errors) = resolv_conf::Config::parse_with_errors(text.as_bytes());
        let mut servers = Vec::new();
        let timeout = Duration::from_secs(config.timeout.clamp(1, MAX_TIMEOUT_SECONDS).into());
        for (position, server) in config.nameservers.iter().take(MAX_SYSTEM_SERVERS).enumerate() {
            let addr = SocketAddr::new(server.into(), DNS_PORT);
            servers.push(Server { addr, position, timeout });
        }
        if servers.is_empty() {
            let addr = (Ipv4Addr::LOCALHOST, DNS_PORT).into();
            servers.push(Server { addr, position: 0, timeout });
        }
        let domains = config.get_last_search_or_domain();
        let search = domains.filter_map(|domain| Name::from_ascii(domain).ok()).collect();
        Self { servers, search, ndots: config.ndots as usize }
    }

    /// Returns the fully qualified names to try for `name`, in the order given by resolv.conf(5).
    fn full_names(&self, name: &str) -> Result<Vec<Name>, SeedError> {
        // Do not quote the name, which may be a secret from a mistaken seed file.
        let mut plain =
            Name::from_ascii(name).map_err(|_| SeedError::Other("invalid DNS name".to_owned()))?;
        // These names must not be sent to a name server (RFC 6761, RFC 7686).
        if plain.num_labels() > 1 && (INVALID.zone_of(&plain) || ONION.zone_of(&plain)) {
            return Err(SeedError::NoSuchName);
        }
        if plain.is_fqdn() {
            return Ok(vec![plain]);
        }
        let mut names = Vec::new();
        for domain in &self.search {
            // Skip the domain if the combined name would be too long.
            names.extend(plain.clone().append_domain(domain));
        }
        plain.set_fqdn(true);
        if name.matches('.').count() >= self.ndots {
            names.insert(0, plain);
        } else {
            names.push(plain);
        }
        Ok(names)
    }
}

fn lists_only_this_host(records: &[RData]) -> bool {
    records.iter().filter_map(RData::ip_addr).all(is_own)
}
