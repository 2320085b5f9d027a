//! Resolves names on a real host, with DNS and the system resolver.
//!
//! A name means what it means to the host's resolver. For a seed, the later name servers stand
//! in while that gives no contacts, because the cookie decides who joins.

use std::net::{IpAddr, ToSocketAddrs};

use tokio::sync::{Semaphore, oneshot};

#[cfg(feature = "dns")]
use super::dns::{Dns, RecordType};
#[cfg(feature = "dns")]
use super::hosts_file::HostsFile;
#[cfg(feature = "dns")]
use super::lookup::{GATHER_TIMEOUT, GRACE};
use super::lookup::{LOOPBACK, NameService, Target, is_localhost};
use super::queries::{Answer, SeedQueries, Source};
use super::{ResolverSettings, SeedError};
use crate::system::{BoxFuture, os};

/// The maximum number of threads that are blocked in the system resolver for seeds, and again for
/// other hosts. The limit is needed because a resolver call cannot be cancelled and may take 30 s.
const MAX_SYSTEM_THREADS: usize = 8;

static SEED_THREADS: Semaphore = Semaphore::const_new(MAX_SYSTEM_THREADS);
static HOST_THREADS: Semaphore = Semaphore::const_new(MAX_SYSTEM_THREADS);

/// The name service of a real host, backed by DNS and the system resolver.
#[derive(Debug)]
pub(super) struct HostNames {
    #[cfg(feature = "dns")]
    dns: Dns,
    #[cfg(feature = "dns")]
    hosts_file: HostsFile,
    /// Whether to query the system resolver. False if the user has configured name servers.
    uses_system: bool,
    address_queries: SeedQueries<IpAddr>,
    #[cfg(feature = "dns")]
    target_queries: SeedQueries<Target>,
}

impl HostNames {
    /// Creates the name service without doing any I/O.
    pub(super) fn new(settings: ResolverSettings) -> Self {
        Self {
            uses_system: settings.uses_system(),
            #[cfg(feature = "dns")]
            dns: Dns::new(settings.nameservers),
            #[cfg(feature = "dns")]
            hosts_file: HostsFile::default(),
            address_queries: SeedQueries::new(),
            #[cfg(feature = "dns")]
            target_queries: SeedQueries::new(),
        }
    }

    #[cfg(feature = "dns")]
    async fn look_up_host(&self, host: &str) -> Answer<IpAddr> {
        let mut listed = self.hosts_file.addresses(host).await;
        if !listed.is_empty() {
            // Debian lists the machine's own name as 127.0.1.1, which is useless to other hosts.
            let first_label = host.split('.').next().unwrap_or_default();
            if is_this_host(first_label) && listed.iter().all(IpAddr::is_loopback) {
                listed.extend(self.dns.host_addresses(host).await.unwrap_or_default());
            }
            return Ok(listed);
        }
        if !self.uses_system || os::RESOLVER_RACES_SERVERS {
            return self.dns.host_addresses(host).await;
        }
        let mut dns = std::pin::pin!(self.dns.host_addresses(host));
        let mut system = std::pin::pin!(query_system_resolver(host.to_owned(), &HOST_THREADS));
        // The system resolver knows further name services, so its addresses take precedence.
        let from_dns = tokio::select! {
            found = &mut system => return if found.is_ok() { found } else { dns.await },
            found = &mut dns => found,
        };
        let wait = if from_dns.is_ok() { GRACE } else { GATHER_TIMEOUT };
        match tokio::time::timeout(wait, system).await {
            Ok(Ok(found)) => Ok(found),
            Ok(Err(_)) | Err(_) => from_dns,
        }
    }

    #[cfg(not(feature = "dns"))]
    async fn look_up_host(&self, host: &str) -> Answer<IpAddr> {
        query_system_resolver(host.to_owned(), &HOST_THREADS).await
    }

    async fn look_up_seed(&self, host: &str) -> Answer<IpAddr> {
        let mut sources = Vec::new();
        #[cfg(feature = "dns")]
        sources.extend(self.name_servers());
        if self.uses_system {
            sources.push(Source::System);
        }
        self.ask_for_seed(host, &sources).await
    }

    /// Asks the system resolver last, because it would read the hosts file for each target.
    #[cfg(feature = "dns")]
    async fn look_up_target(&self, host: &str) -> Answer<IpAddr> {
        let answer = self.ask_for_seed(host, &self.name_servers()).await;
        if self.uses_system && answer.is_err() {
            return query_system_resolver(host.to_owned(), &SEED_THREADS).await.or(answer);
        }
        answer
    }

    /// Returns a source for each name server and address family.
    #[cfg(feature = "dns")]
    fn name_servers(&self) -> Vec<Source> {
        let mut sources = Vec::new();
        for servers in self.dns.seed_servers() {
            sources.push(Source::Dns(servers, RecordType::A));
            sources.push(Source::Dns(servers, RecordType::AAAA));
        }
        sources
    }

    async fn ask_for_seed(&self, host: &str, sources: &[Source]) -> Answer<IpAddr> {
        #[cfg(feature = "dns")]
        let listed = self.hosts_file.addresses(host).await;
        let lookup = self.address_queries.look_up(host, sources, |source| match source {
            #[cfg(feature = "dns")]
            Source::Dns(servers, family) => {
                let dns = self.dns.clone();
                Box::pin(dns.seed_addresses(host.to_owned(), listed.clone(), family, servers))
            }
            Source::System => Box::pin(query_system_resolver(host.to_owned(), &SEED_THREADS)),
        });
        lookup.await
    }

    #[cfg(feature = "dns")]
    async fn look_up_targets(&self, name: &str) -> Answer<Target> {
        let servers = self.dns.seed_servers().into_iter();
        let sources: Vec<Source> = servers.map(|one| Source::Dns(one, RecordType::SRV)).collect();
        let lookup = self.target_queries.look_up(name, &sources, |source| match source {
            Source::Dns(servers, _) => Box::pin(self.dns.clone().targets(name.to_owned(), servers)),
            Source::System => unreachable!("the system resolver is not among the sources"),
        });
        lookup.await
    }
}

impl NameService for HostNames {
    fn addresses<'a>(&'a self, host: &'a str) -> BoxFuture<'a, Answer<IpAddr>> {
        Box::pin(with_own_names(host, self.look_up_host(host)))
    }

    fn seed_addresses<'a>(&'a self, host: &'a str) -> BoxFuture<'a, Answer<IpAddr>> {
        Box::pin(with_own_names(host, self.look_up_seed(host)))
    }

    #[cfg(feature = "dns")]
    fn target_addresses<'a>(&'a self, host: &'a str) -> BoxFuture<'a, Answer<IpAddr>> {
        Box::pin(with_own_names(host, self.look_up_target(host)))
    }

    #[cfg(feature = "dns")]
    fn listed_addresses<'a>(&'a self, host: &'a str) -> BoxFuture<'a, Vec<IpAddr>> {
        Box::pin(self.hosts_file.addresses(host))
    }

    #[cfg(feature = "dns")]
    fn targets<'a>(&'a self, name: &'a str) -> BoxFuture<'a, Answer<Target>> {
        Box::pin(self.look_up_targets(name))
    }

    #[cfg(not(feature = "dns"))]
    fn targets<'a>(&'a self, _: &'a str) -> BoxFuture<'a, Result<Vec<Target>, SeedError>> {
        let why = "SRV records need the `dns` feature of the chisme crate";
        Box::pin(async { Err(SeedError::Other(why.to_owned())) })
    }

    #[cfg(feature = "dns")]
    fn full_names(&self, name: &str) -> Vec<String> {
        self.dns.full_names(name)
    }
}

/// Returns the sorted result of `lookup`. This machine's own names resolve even without DNS.
async fn with_own_names(
    host: &str,
    lookup: impl Future<Output = Answer<IpAddr>>,
) -> Answer<IpAddr> {
    if is_localhost(host) {
        return Ok(LOOPBACK.to_vec());
    }
    let mut found = match lookup.await {
        Err(_) if is_this_host(host) => LOOPBACK.to_vec(),
        result => result?,
    };
    found.sort_unstable();
    found.dedup();
    Ok(found)
}

/// Resolves `host` with the system resolver, which supports the hosts file, mDNS and other name
/// services, but not SRV records.
async fn query_system_resolver(host: String, threads: &'static Semaphore) -> Answer<IpAddr> {
    if !os::can_call_system_resolver() {
        return Err(SeedError::Other(
            "a static binary cannot load name service modules".to_owned(),
        ));
    }
    let thread = threads.acquire().await.expect("the semaphore is never closed");
    let (sender, found) = oneshot::channel();
    // If no thread can be spawned, fail the lookup. Resolving inline could block the node for 30 s.
    let spawned = std::thread::Builder::new().spawn(move || {
        let _thread = thread;
        _ = sender.send((host, 0).to_socket_addrs());
    });
    spawned.map_err(|error| SeedError::Other(format!("cannot start a thread: {error}")))?;
    let found = found.await.expect("the thread does not panic");
    let found = found.map_err(|error| SeedError::Other(error.to_string()))?;
    Ok(found.map(|addr| addr.ip()).collect())
}

/// Returns whether `host` is the name of this machine, with or without its domain.
fn is_this_host(host: &str) -> bool {
    let own = os::host_name();
    let own_without_domain = own.split('.').next().unwrap_or_default();
    host.eq_ignore_ascii_case(&own) || host.eq_ignore_ascii_case(own_without_domain)
}
