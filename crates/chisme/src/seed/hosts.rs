//! Resolves a host name: queries DNS and the system resolver in parallel, and merges the results.
//!
//! A lookup does not wait for its slowest query. That query continues in the background, and the
//! next lookup of the name uses its result.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, ToSocketAddrs};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use chisme_proto::MAX_SEEDS;
use tokio::sync::{Semaphore, oneshot};
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout_at};

#[cfg(feature = "dns")]
use super::dns::{Dns, RecordType};
use super::lookup::{GATHER_TIMEOUT, NameService, Target};
use super::{ResolverSettings, SeedError};
use crate::system::{BoxFuture, os};

/// How long a lookup waits for its remaining queries after the first addresses arrive.
const GRACE: Duration = Duration::from_millis(300);

/// The maximum number of threads blocked in the system resolver. The limit is needed because a
/// resolver call cannot be cancelled and may take 30 s.
const MAX_SYSTEM_THREADS: usize = 16;

static SYSTEM_THREADS: Semaphore = Semaphore::const_new(MAX_SYSTEM_THREADS);

/// The name service of a real host, backed by DNS and the system resolver.
#[derive(Debug)]
pub(super) struct HostNames {
    #[cfg(feature = "dns")]
    dns: Dns,
    /// Whether to query the system resolver. False if the user has configured name servers.
    uses_system: bool,
    /// Queries that were still pending when their lookup returned, by host name. Holds at most
    /// [`MAX_SEEDS`] names.
    late: Mutex<BTreeMap<String, Queries>>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Source {
    #[cfg(feature = "dns")]
    Dns(RecordType),
    System,
}

type Addresses = Result<Vec<IpAddr>, SeedError>;

/// The in-flight queries for one name, at most one per source.
#[derive(Debug, Default)]
struct Queries {
    tasks: JoinSet<(Source, Addresses)>,
    running: BTreeSet<Source>,
}

impl HostNames {
    /// Creates the name service without doing any I/O.
    pub(super) fn new(settings: ResolverSettings) -> Self {
        Self {
            uses_system: settings.uses_system(),
            #[cfg(feature = "dns")]
            dns: Dns::new(settings.nameservers),
            late: Mutex::default(),
        }
    }

    async fn look_up(&self, host: &str) -> Addresses {
        let mut queries = self.late().remove(host).unwrap_or_default();
        let mut found = queries.take_late_addresses();
        let mut inherited = queries.running.clone();
        self.start(host, &mut queries);

        let mut errors = BTreeMap::new();
        let mut deadline = Instant::now() + GATHER_TIMEOUT;
        loop {
            if !found.is_empty() {
                deadline = deadline.min(Instant::now() + GRACE);
            }
            match timeout_at(deadline, queries.next()).await {
                Ok(Some((_, Ok(ips)))) => found.extend(ips),
                // Retry a failed query from an earlier lookup, because its error may be stale.
                Ok(Some((source, Err(_)))) if inherited.remove(&source) => {
                    self.start_one(source, host, &mut queries);
                }
                Ok(Some((source, Err(error)))) => _ = errors.insert(source, error),
                Ok(None) | Err(_) => break,
            }
        }
        errors.extend(queries.running.iter().map(|source| (*source, SeedError::Timeout)));
        self.keep(host, queries);
        if found.is_empty() {
            Err(error_to_report(errors))
        } else {
            Ok(found.into_iter().collect())
        }
    }

    fn start(&self, host: &str, queries: &mut Queries) {
        #[cfg(feature = "dns")]
        for family in [RecordType::A, RecordType::AAAA] {
            self.start_one(Source::Dns(family), host, queries);
        }
        if self.uses_system {
            self.start_one(Source::System, host, queries);
        }
    }

    fn start_one(&self, source: Source, host: &str, queries: &mut Queries) {
        let host = host.to_owned();
        match source {
            #[cfg(feature = "dns")]
            Source::Dns(family) => queries.start(source, self.dns.clone().addresses(host, family)),
            Source::System => queries.start(source, query_system_resolver(host)),
        }
    }

    fn keep(&self, host: &str, queries: Queries) {
        if queries.running.is_empty() {
            return;
        }
        let mut late = self.late();
        if late.len() >= MAX_SEEDS {
            late.pop_first();
        }
        late.insert(host.to_owned(), queries);
    }

    fn late(&self) -> MutexGuard<'_, BTreeMap<String, Queries>> {
        self.late.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl NameService for HostNames {
    fn addresses<'a>(&'a self, host: &'a str) -> BoxFuture<'a, Addresses> {
        Box::pin(async move {
            match self.look_up(host).await {
                Err(_) if is_this_host(host) => {
                    Ok(vec![Ipv4Addr::LOCALHOST.into(), Ipv6Addr::LOCALHOST.into()])
                }
                // Treat any failure for a `.local` name as NXDOMAIN. mDNS stays silent if a name
                // does not exist, and unicast name servers need not answer for these names (RFC
                // 6762, section 22.1).
                Err(_) if is_multicast_name(host) => Err(SeedError::NoSuchName),
                result => result,
            }
        })
    }

    #[cfg(feature = "dns")]
    fn targets<'a>(&'a self, name: &'a str) -> BoxFuture<'a, Result<Vec<Target>, SeedError>> {
        Box::pin(self.dns.targets(name))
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

impl Queries {
    fn start(&mut self, source: Source, query: impl Future<Output = Addresses> + Send + 'static) {
        if self.running.insert(source) {
            self.tasks.spawn(async move { (source, query.await) });
        }
    }

    /// Returns the addresses that have arrived since the previous lookup.
    fn take_late_addresses(&mut self) -> BTreeSet<IpAddr> {
        let mut found = BTreeSet::new();
        while let Some(ended) = self.tasks.try_join_next() {
            let Ok((source, result)) = ended else {
                // The previous lookup's runtime has shut down and cancelled the queries, so start
                // over.
                *self = Self::default();
                break;
            };
            self.running.remove(&source);
            found.extend(result.unwrap_or_default());
        }
        found
    }

    async fn next(&mut self) -> Option<(Source, Addresses)> {
        let Ok((source, result)) = self.tasks.join_next().await? else {
            *self = Self::default();
            return None;
        };
        self.running.remove(&source);
        Some((source, result))
    }
}

/// Resolves `host` with the system resolver, which supports the hosts file, mDNS and other name
/// services, but not SRV records.
async fn query_system_resolver(host: String) -> Result<Vec<IpAddr>, SeedError> {
    if !os::can_call_system_resolver() {
        return Err(SeedError::Other(
            "a static binary cannot load name service modules".to_owned(),
        ));
    }
    let thread = SYSTEM_THREADS.acquire().await.expect("the semaphore is never closed");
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

/// Picks the error to report for a failed lookup. DNS errors take precedence, because the system
/// resolver's errors do not reveal whether the name exists.
fn error_to_report(mut errors: BTreeMap<Source, SeedError>) -> SeedError {
    let system_error = errors.remove(&Source::System);
    let dns_error = errors.into_values().max_by_key(SeedError::severity);
    dns_error.or(system_error).unwrap_or(SeedError::Timeout)
}

/// Returns whether `host` is the name of this machine, with or without its domain.
fn is_this_host(host: &str) -> bool {
    let own = os::host_name();
    let own_without_domain = own.split('.').next().unwrap_or_default();
    host.eq_ignore_ascii_case(&own) || host.eq_ignore_ascii_case(own_without_domain)
}

fn is_multicast_name(host: &str) -> bool {
    host.split_once('.').is_some_and(|(_, domain)| domain.eq_ignore_ascii_case("local"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn late_answer_is_used_by_the_next_lookup() {
        let ip = IpAddr::from([10, 0, 0, 1]);
        let mut queries = Queries::default();
        queries.start(Source::System, async move {
            tokio::time::sleep(Duration::from_secs(20)).await;
            Ok(vec![ip])
        });
        queries.start(Source::System, async { unreachable!("the first query still runs") });
        assert!(queries.take_late_addresses().is_empty());
        tokio::time::sleep(Duration::from_secs(21)).await;
        assert_eq!(queries.take_late_addresses(), [ip].into());
        assert!(queries.running.is_empty());
    }
}
