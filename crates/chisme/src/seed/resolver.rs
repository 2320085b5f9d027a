//! Resolves seeds to addresses. `dns` asks name servers; without the feature `dns`, `system` asks the resolver of the
//! operating system.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use chisme_proto::{Contact, DEFAULT_PORT, MAX_SEEDS, NodeName, PORT_SPAN};
use tokio::task::JoinSet;
use tokio::time::Instant;

#[cfg(feature = "dns")]
use super::dns::Lookup;
#[cfg(not(feature = "dns"))]
use super::getaddrinfo::Lookup;
use super::syntax::SeedKind;
use super::{Seed, SeedError};

/// The maximum duration of one look-up, including all its queries.
pub(super) const LOOKUP_LIMIT: Duration = Duration::from_secs(5);

/// When parallel look-ups end. Those that are not done by then count as timeouts. It is below
/// [`LOOKUP_LIMIT`], so that the results of the others are not lost.
pub(super) const GATHER_LIMIT: Duration = Duration::from_millis(4_700);

/// How host names are resolved.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct ResolverSettings {
    /// The name servers to query, over UDP and TCP. If empty, those of the system
    /// (`/etc/resolv.conf`).
    #[cfg(feature = "dns")]
    pub nameservers: Vec<SocketAddr>,
}

#[cfg(feature = "dns")]
impl ResolverSettings {
    /// Uses these name servers instead of those of the system.
    pub fn with_nameservers(nameservers: Vec<SocketAddr>) -> Self {
        Self { nameservers }
    }
}

/// Resolves seeds. Clones share one resolver. Nothing is cached, so the next look-up sees a changed
/// record.
#[derive(Clone, Debug)]
pub struct Resolver(Arc<Lookup>);

/// A target of an SRV record.
pub(super) struct Target {
    pub(super) host: String,
    /// Zero stands for the default port.
    pub(super) port: u16,
}

impl Resolver {
    /// Returns a resolver with these settings. It reads and sends nothing before the first look-up.
    pub fn new(settings: ResolverSettings) -> Self {
        Self(Arc::new(Lookup::new(settings)))
    }

    /// Returns all addresses that `seed` has now, within five seconds.
    ///
    /// # Errors
    /// [`SeedError`] distinguishes a name that does not exist, a name without addresses, an error
    /// of the server and a timeout.
    pub async fn contacts(&self, seed: &Seed) -> Result<Vec<Contact>, SeedError> {
        let lookup = self.look_up(seed);
        let mut found =
            tokio::time::timeout(LOOKUP_LIMIT, lookup).await.unwrap_or(Err(SeedError::Timeout))?;
        found.truncate(MAX_SEEDS);
        Ok(found)
    }

    async fn look_up(&self, seed: &Seed) -> Result<Vec<Contact>, SeedError> {
        match &seed.kind {
            SeedKind::Address(addr) => Ok(vec![Contact { addr: *addr, wanted_name: None }]),
            SeedKind::Host { host, port } => {
                let ips = self.addresses(host).await?;
                Ok(contacts_at(&ips, *port))
            }
            SeedKind::Service(name) => self.service(name).await,
            SeedKind::Node { name, port } => self.node(name, *port).await,
        }
    }

    /// Returns the addresses of the node `name`: with the given port, or with each port of the
    /// default range.
    async fn node(&self, name: &NodeName, port: Option<u16>) -> Result<Vec<Contact>, SeedError> {
        let ips = self.addresses(name.host()).await?;
        let ports = match port {
            Some(port) => port..=port,
            None => DEFAULT_PORT..=DEFAULT_PORT + PORT_SPAN - 1,
        };
        let mut contacts = Vec::new();
        for port in ports {
            for &ip in &ips {
                let addr = SocketAddr::new(ip, port);
                contacts.push(Contact { addr, wanted_name: Some(name.clone()) });
            }
        }
        Ok(contacts)
    }

    /// Returns the addresses of all targets of an SRV name, with the port of each target. A target
    /// that cannot be resolved is skipped.
    async fn service(&self, name: &str) -> Result<Vec<Contact>, SeedError> {
        let until = Instant::now() + GATHER_LIMIT;
        let mut lookups = JoinSet::new();
        for (n, target) in self.0.targets(name).await?.into_iter().enumerate() {
            let resolver = self.clone();
            let port = if target.port == 0 { DEFAULT_PORT } else { target.port };
            lookups.spawn(async move {
                let ips = resolver.addresses(&target.host).await?;
                Ok((n, contacts_at(&ips, port)))
            });
        }
        let mut found = gather(lookups, until).await?;
        // In the order of the targets.
        found.sort_unstable_by_key(|&(n, _)| n);
        let mut contacts = Vec::new();
        for (_, of_target) in found {
            contacts.extend(of_target);
        }
        Ok(contacts)
    }

    /// Returns all addresses of a host, or the address itself if it is a literal. If this host's own name cannot be
    /// resolved, it stands for loopback.
    async fn addresses(&self, host: &str) -> Result<Vec<IpAddr>, SeedError> {
        if let Ok(ip) = host.parse() {
            return Ok(vec![ip]);
        }
        match self.0.addresses(host).await {
            Err(_) if is_this_host(host) => {
                Ok(vec![Ipv4Addr::LOCALHOST.into(), Ipv6Addr::LOCALHOST.into()])
            }
            result => result,
        }
    }
}

fn contacts_at(ips: &[IpAddr], port: u16) -> Vec<Contact> {
    let addrs = ips.iter().map(|&ip| SocketAddr::new(ip, port));
    addrs.map(|addr| Contact { addr, wanted_name: None }).collect()
}

/// Waits for parallel look-ups until `until` and returns their results. Returns an error only if
/// all of them failed.
pub(super) async fn gather<T: 'static>(
    mut lookups: JoinSet<Result<T, SeedError>>,
    until: Instant,
) -> Result<Vec<T>, SeedError> {
    let mut found = Vec::new();
    let mut failed = None;
    loop {
        match tokio::time::timeout_at(until, lookups.join_next()).await {
            Ok(None) => break,
            Ok(Some(Ok(Ok(one)))) => found.push(one),
            Ok(Some(Ok(Err(error)))) => failed = Some(error),
            Ok(Some(Err(panicked))) => failed = Some(SeedError::Other(panicked.to_string())),
            Err(_) => {
                failed = Some(SeedError::Timeout);
                break;
            }
        }
    }
    match failed {
        Some(error) if found.is_empty() => Err(error),
        _ => Ok(found),
    }
}

/// Returns whether `host` is the name of this machine, with or without its domain.
fn is_this_host(host: &str) -> bool {
    let uname = rustix::system::uname();
    let Ok(own) = uname.nodename().to_str() else { return false };
    if host.eq_ignore_ascii_case(own) {
        return true;
    }
    let own_without_domain = own.split('.').next().unwrap_or_default();
    host.eq_ignore_ascii_case(own_without_domain)
}
