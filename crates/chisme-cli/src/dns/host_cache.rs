//! Resolves service addresses that are host names, on demand.
//!
//! Stub resolvers and dnsmasq do not follow a CNAME, so the answer must contain the addresses.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use chisme::internal::Resolver;
use chisme::seed::SeedError;
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, watch};
use tokio::time::timeout;

/// How long a lookup result stays fresh.
const RESULT_LIFETIME: Duration = Duration::from_secs(5);

/// How long a query waits for its host name lookups. This is well below the five seconds after
/// which stub resolvers retry.
const MAX_WAIT: Duration = Duration::from_secs(2);

const MAX_HOSTS: usize = 1_024;
const MAX_LOOKUPS: usize = 32;

/// Caches the last known addresses of each host name.
pub(super) struct HostCache {
    resolver: Resolver,
    runtime: Handle,
    hosts: Arc<Mutex<BTreeMap<String, Host>>>,
    lookups: Arc<Semaphore>,
}

struct Host {
    ips: Vec<IpAddr>,
    /// When the last lookup began.
    started: Instant,
    /// A channel that is closed when the last lookup finishes.
    lookup: watch::Receiver<()>,
    /// Whether queries should wait for the last lookup.
    is_awaited: bool,
    /// Whether the name server answered the last lookup.
    is_answered: bool,
}

/// In-flight host name lookups that may add addresses to a response.
#[derive(Default)]
pub(super) struct Pending(Vec<watch::Receiver<()>>);

impl HostCache {
    pub(super) fn new(resolver: Resolver, runtime: Handle) -> Self {
        let lookups = Arc::new(Semaphore::new(MAX_LOOKUPS));
        Self { resolver, runtime, hosts: Arc::default(), lookups }
    }

    /// Returns a host's cached addresses and starts a lookup if they are stale or missing. Adds
    /// the lookup to `pending` if the query should wait for it.
    pub(super) fn addresses(&self, name: &str, pending: &mut Pending) -> Vec<IpAddr> {
        let mut hosts = self.hosts.lock();
        if hosts.get(name).is_none_or(Host::is_outdated)
            && let Ok(permit) = Arc::clone(&self.lookups).try_acquire_owned()
        {
            let old = hosts.remove(name);
            let is_awaited = old.as_ref().is_none_or(Host::is_worth_waiting_for);
            let ips = old.map(|host| host.ips).unwrap_or_default();
            if hosts.len() >= MAX_HOSTS {
                hosts.retain(|_, host| !host.is_outdated());
            }
            if hosts.len() < MAX_HOSTS {
                let (started, lookup) = (Instant::now(), self.look_up(name.to_owned(), permit));
                let host = Host { ips, started, lookup, is_awaited, is_answered: false };
                hosts.insert(name.to_owned(), host);
            }
        }
        let Some(host) = hosts.get(name) else { return Vec::new() };
        if host.is_awaited && host.is_resolving() && host.started.elapsed() < MAX_WAIT {
            pending.0.push(host.lookup.clone());
        }
        host.ips.clone()
    }

    fn look_up(&self, name: String, permit: OwnedSemaphorePermit) -> watch::Receiver<()> {
        let (running, lookup) = watch::channel(());
        let resolver = self.resolver.clone();
        let hosts = Arc::clone(&self.hosts);
        self.runtime.spawn(async move {
            let ips = match resolver.addresses(&name).await {
                Ok(ips) => ips,
                Err(SeedError::NoSuchName | SeedError::NoData) => Vec::new(),
                // Keep serving the stale addresses during a name server outage (RFC 8767).
                Err(_) => return,
            };
            if let Some(host) = hosts.lock().get_mut(&name) {
                host.ips = ips;
                host.is_answered = true;
            }
            drop((running, permit));
        });
        lookup
    }
}

impl Host {
    fn is_resolving(&self) -> bool {
        self.lookup.has_changed().is_ok()
    }

    fn is_outdated(&self) -> bool {
        !self.is_resolving() && self.started.elapsed() >= RESULT_LIFETIME
    }

    /// Returns whether queries should wait for the next lookup.
    ///
    /// If the name was looked up recently or its name server is failing, queries use the cached
    /// addresses instead, and the lookup runs in the background.
    fn is_worth_waiting_for(&self) -> bool {
        self.is_answered && self.started.elapsed() >= 2 * RESULT_LIFETIME
    }
}

impl Pending {
    pub(super) const fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Waits for the lookups to finish, for at most [`MAX_WAIT`].
    pub(super) async fn wait(self) {
        let ended = async {
            for mut lookup in self.0 {
                _ = lookup.changed().await;
            }
        };
        _ = timeout(MAX_WAIT, ended).await;
    }
}
