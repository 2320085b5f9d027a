//! Opens the TCP connection of a health check, and tells local errors of the agent from service failures.

use std::collections::BTreeMap;
use std::error::Error;
use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr, UdpSocket};
use std::sync::Arc;

use chisme::seed::{Resolver, SeedError};
use parking_lot::Mutex;
use rustix::io::Errno;
use tokio::net::TcpStream;
use tokio::sync::{Semaphore, SemaphorePermit};

use crate::agent::desired::change::MAX_CHECKS;
use crate::listener::descriptors;

/// The maximum number of DNS lookups that run at once. During an outage, each holds several sockets
/// for seconds.
const MAX_LOOKUPS: usize = 32;

pub(super) type Failure = Box<dyn Error + Send + Sync>;

/// Opens the connections of all health checks. Clones share its limits.
#[derive(Clone, Debug)]
pub(crate) struct Dialer {
    resolver: Resolver,
    running_checks: Arc<Semaphore>,
    lookups: Arc<Semaphore>,
    /// The addresses of each name whose last lookup has succeeded, for at most [`MAX_CHECKS`]
    /// names. They are used only while all lookups are taken, so that names which get no answer do
    /// not make the checks of other names fail.
    last_addresses: Arc<Mutex<BTreeMap<String, Vec<IpAddr>>>>,
}

impl Dialer {
    pub(crate) fn new(resolver: Resolver) -> Self {
        Self {
            resolver,
            running_checks: Arc::new(Semaphore::new(descriptors::affordable(MAX_CHECKS))),
            lookups: Arc::new(Semaphore::new(MAX_LOOKUPS)),
            last_addresses: Arc::default(),
        }
    }

    /// Waits until a check may run. With a low limit of open files, checks that hang must leave
    /// descriptors for the clients and the state file.
    pub(super) async fn permit(&self) -> SemaphorePermit<'_> {
        self.running_checks.acquire().await.expect("the semaphore is never closed")
    }

    /// Connects to `HOST:PORT`, trying each address of the host in turn.
    pub(super) async fn connect(&self, server: &str) -> io::Result<TcpStream> {
        let mut failure: Option<io::Error> = None;
        for addr in self.resolve(server).await? {
            match TcpStream::connect(addr).await {
                Ok(stream) => return Ok(stream),
                // If the agent cannot use one family, the error of the other one tells more.
                Err(error)
                    if failure.as_ref().is_none_or(|first| is_resource_exhaustion(first)) =>
                {
                    failure = Some(error);
                }
                Err(_) => {}
            }
        }
        Err(failure.unwrap_or_else(|| io::ErrorKind::NotFound.into()))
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
        // These names must keep working while DNS is down, and other checks wait for it.
        let local = Resolver::local_addresses(host);
        if !local.is_empty() {
            return Ok(local);
        }
        let _lookup = match self.lookups.try_acquire() {
            Ok(permit) => permit,
            Err(_) => {
                if let Some(last) = self.last_addresses.lock().get(host) {
                    return Ok(last.clone());
                }
                self.lookups.acquire().await.expect("the semaphore is never closed")
            }
        };
        // The check may time out, and drop this future.
        self.last_addresses.lock().remove(host);
        let found = self.resolver.addresses(host).await.map_err(|error| explain(host, &error))?;
        let mut last_addresses = self.last_addresses.lock();
        if last_addresses.len() >= MAX_CHECKS {
            last_addresses.pop_first();
        }
        last_addresses.insert(host.to_owned(), found.clone());
        Ok(found)
    }
}

/// The resolver does not tell whether it lacked a socket, so this tries to open one.
fn explain(host: &str, error: &SeedError) -> io::Error {
    match UdpSocket::bind((Ipv4Addr::LOCALHOST, 0)) {
        Err(local) if is_resource_exhaustion(&local) => local,
        _ => io::Error::other(format!("cannot resolve {host}: {error}")),
    }
}

/// Returns whether the agent has no process, file, memory or port left. That says nothing of the service.
pub(super) fn is_resource_exhaustion(error: &(dyn Error + 'static)) -> bool {
    let mut cause = Some(error);
    while let Some(error) = cause {
        let code = error.downcast_ref::<io::Error>().and_then(io::Error::raw_os_error);
        if let Some(code) = code {
            let code = Errno::from_raw_os_error(code);
            return [Errno::AGAIN, Errno::MFILE, Errno::NFILE, Errno::NOMEM, Errno::ADDRNOTAVAIL]
                .contains(&code);
        }
        cause = error.source();
    }
    false
}
