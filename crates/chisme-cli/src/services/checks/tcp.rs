//! Opens TCP connections for health checks and distinguishes local resource exhaustion from
//! service failures.

use std::collections::BTreeMap;
use std::error::Error;
use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr, UdpSocket};
use std::sync::Arc;
use std::time::{Duration, Instant};

use chisme::internal::Resolver;
use chisme::seed::SeedError;
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use parking_lot::Mutex;
use rustix::io::Errno;
use tokio::net::TcpStream;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, SemaphorePermit, watch};
use tokio::task::JoinSet;
use tokio::time::timeout;

use crate::api::health_check::CheckTarget;
use crate::listener::descriptors;
use crate::services::desired::change::MAX_CHECKS;

/// The maximum number of concurrent DNS lookups. This is below the resolver's limit of 24 host
/// names, which leaves room for the DNS interface.
const MAX_LOOKUPS: usize = 20;

/// The maximum number of connections that stay open between checks, to wait for a server's
/// reaction. A server that runs needs one for a moment, and a silent one up to two.
const MAX_WAITING_CONNECTIONS: usize = 256;

/// How long a check waits for a lookup before it uses the previous addresses (RFC 8767). A dead
/// name server delays each lookup for longer than a check may take.
const STALE_ANSWER_DELAY: Duration = Duration::from_millis(200);

/// How long an address may be silent before the next one is tried too, as RFC 8305 recommends.
const NEXT_ADDRESS_DELAY: Duration = Duration::from_millis(250);

pub(super) type Failure = Box<dyn Error + Send + Sync>;

/// Opens connections for all health checks. Clones share the concurrency limits.
#[derive(Clone, Debug)]
pub(crate) struct Dialer {
    resolver: Resolver,
    running_checks: Arc<Semaphore>,
    waiting_connections: Arc<Semaphore>,
    lookups: Arc<Semaphore>,
    /// The lookups of the [`MAX_CHECKS`] most recently used host names.
    hosts: Arc<Mutex<BTreeMap<String, Host>>>,
}

/// The result of a host's latest lookup, or `None` until one has ended.
type Latest = Option<Result<Vec<IpAddr>, SeedError>>;

#[derive(Debug, Default)]
struct Host {
    last_used: Option<Instant>,
    latest: watch::Sender<Latest>,
    /// The running lookup, if any. It outlives a check that times out.
    lookup: JoinSet<()>,
}

impl Dialer {
    pub(crate) fn new(resolver: Resolver) -> Self {
        Self {
            resolver,
            running_checks: Arc::new(Semaphore::new(descriptors::scale_to_limit(MAX_CHECKS))),
            waiting_connections: Arc::new(Semaphore::new(descriptors::scale_to_limit(
                MAX_WAITING_CONNECTIONS,
            ))),
            lookups: Arc::new(Semaphore::new(MAX_LOOKUPS)),
            hosts: Arc::default(),
        }
    }

    /// Acquires a permit to run a check. This keeps hanging checks from using up the file
    /// descriptors needed for clients and the state file.
    pub(super) async fn permit(&self, target: &CheckTarget) -> SemaphorePermit<'_> {
        // A script has one descriptor for its process, and one for its output.
        let descriptors = if matches!(target, CheckTarget::Command(_)) { 2 } else { 1 };
        self.running_checks.acquire_many(descriptors).await.expect("the semaphore is never closed")
    }

    /// Returns a permit to keep a connection open after its check, unless too many are.
    pub(super) fn permit_to_wait(&self) -> Option<OwnedSemaphorePermit> {
        Arc::clone(&self.waiting_connections).try_acquire_owned().ok()
    }

    /// Connects to `HOST:PORT`.
    pub(super) async fn connect(&self, server: &str) -> io::Result<TcpStream> {
        self.connect_with(server, TcpStream::connect).await
    }

    /// Returns the result of the first address at which `connect` succeeds. Tries the host's next
    /// address as soon as one fails, and also while the earlier ones are silent (RFC 8305).
    pub(super) async fn connect_with<T, F: Future<Output = io::Result<T>>>(
        &self,
        server: &str,
        connect: impl Fn(SocketAddr) -> F,
    ) -> io::Result<T> {
        let mut addrs = self.resolve(server).await?.into_iter();
        let mut attempts = FuturesUnordered::new();
        let mut failure: Option<io::Error> = None;
        loop {
            attempts.extend(addrs.next().map(&connect));
            let Ok(ended) = timeout(NEXT_ADDRESS_DELAY, attempts.next()).await else { continue };
            match ended {
                None => return Err(failure.unwrap_or_else(|| io::ErrorKind::NotFound.into())),
                Some(Ok(connected)) => return Ok(connected),
                // Keep the first error, unless it was a local problem such as an unusable address
                // family. In that case, prefer a later error, which says more about the service.
                Some(Err(error)) => {
                    failure =
                        failure.filter(|first| !is_resource_exhaustion(first)).or(Some(error));
                }
            }
        }
    }

    async fn resolve(&self, server: &str) -> io::Result<Vec<SocketAddr>> {
        if let Ok(addr) = server.parse() {
            return Ok(vec![addr]);
        }
        let (host, port) = server.rsplit_once(':').ok_or(io::ErrorKind::InvalidInput)?;
        let port = port.parse().map_err(|_| io::ErrorKind::InvalidInput)?;
        let ips = self.addresses(host).await?;
        Ok(ips.into_iter().map(|ip| SocketAddr::new(ip, port)).collect())
    }

    async fn addresses(&self, host: &str) -> io::Result<Vec<IpAddr>> {
        // Resolve local names without a permit, so that they keep working while other lookups hang
        // during a DNS outage.
        let local = self.resolver.local_addresses(host).await;
        if !local.is_empty() {
            return Ok(local);
        }
        let mut latest = self.refresh(host);
        let has_addresses = matches!(*latest.borrow(), Some(Ok(_)));
        if has_addresses {
            _ = timeout(STALE_ANSWER_DELAY, latest.changed()).await;
        } else {
            _ = latest.changed().await;
        }
        let result = latest.borrow().clone().unwrap_or(Err(SeedError::Timeout));
        result.map_err(|error| explain(host, &error))
    }

    /// Starts a lookup of `name`, unless one is running.
    fn refresh(&self, name: &str) -> watch::Receiver<Latest> {
        let mut hosts = self.hosts.lock();
        if hosts.len() >= MAX_CHECKS && !hosts.contains_key(name) {
            let oldest = hosts.values().filter_map(|host| host.last_used).min();
            hosts.retain(|_, host| host.last_used > oldest);
        }
        let host = hosts.entry(name.to_owned()).or_default();
        host.last_used = Some(Instant::now());
        let receiver = host.latest.subscribe();
        host.lookup.try_join_next();
        if host.lookup.is_empty() {
            let resolver = self.resolver.clone();
            let permits = Arc::clone(&self.lookups);
            let latest = host.latest.clone();
            let name = name.to_owned();
            host.lookup.spawn(async move {
                let _permit = permits.acquire().await;
                latest.send_replace(Some(resolver.addresses(&name).await));
            });
        }
        receiver
    }
}

/// Converts a lookup failure into an I/O error. The resolver does not report running out of
/// sockets, so this detects that case by trying to open one.
fn explain(host: &str, error: &SeedError) -> io::Error {
    match UdpSocket::bind((Ipv4Addr::LOCALHOST, 0)) {
        Err(local) if is_resource_exhaustion(&local) => local,
        _ => io::Error::other(format!("cannot resolve {host}: {error}")),
    }
}

/// Returns whether the error means that the agent ran out of processes, file descriptors, memory or
/// ports. Such an error says nothing about the service's health.
pub(super) fn is_resource_exhaustion(error: &(dyn Error + 'static)) -> bool {
    let code = causes(error).find_map(|cause| cause.downcast_ref::<io::Error>()?.raw_os_error());
    let local = [Errno::AGAIN, Errno::MFILE, Errno::NFILE, Errno::NOMEM, Errno::ADDRNOTAVAIL];
    code.is_some_and(|code| local.contains(&Errno::from_raw_os_error(code)))
}

/// Returns whether a port is closed. Other errors do not show that the process has ended.
pub(super) fn is_refusal(error: &(dyn Error + 'static)) -> bool {
    let mut errors = causes(error).filter_map(|cause| cause.downcast_ref::<io::Error>());
    errors.any(|error| error.kind() == io::ErrorKind::ConnectionRefused)
}

/// Returns an error and its causes, including those that an [`io::Error`] wraps.
pub(super) fn causes<'a>(
    error: &'a (dyn Error + 'static),
) -> impl Iterator<Item = &'a (dyn Error + 'static)> {
    std::iter::successors(Some(error), |&error| match error.downcast_ref::<io::Error>() {
        Some(wrapper) => Some(wrapper.get_ref()?),
        None => error.source(),
    })
}
