//! Shared lookup code: resolver settings, timeouts and concurrent queries.

use std::fmt::Debug;
use std::net::IpAddr;
#[cfg(feature = "dns")]
use std::net::SocketAddr;
use std::time::Duration;

use chisme_proto::{Contact, MAX_SEEDS};
use tokio::task::JoinSet;
use tokio::time::Instant;

use super::SeedError;
use crate::system::BoxFuture;

/// The maximum duration of one look-up, including all its queries.
pub(super) const LOOKUP_TIMEOUT: Duration = Duration::from_secs(5);

/// When parallel look-ups end. Those that are not done by then count as timeouts. It is below
/// [`LOOKUP_TIMEOUT`], so that the results of the others are not lost.
pub(super) const GATHER_TIMEOUT: Duration = Duration::from_millis(4_700);

/// Settings for host name resolution.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct ResolverSettings {
    /// The name servers to query, over UDP and TCP. If empty, the node queries the system's name
    /// servers and the system resolver.
    #[cfg(feature = "dns")]
    pub nameservers: Vec<SocketAddr>,
}

impl ResolverSettings {
    /// Returns settings that use these name servers instead of the system's.
    #[cfg(feature = "dns")]
    pub fn with_nameservers(nameservers: Vec<SocketAddr>) -> Self {
        Self { nameservers }
    }

    #[cfg(feature = "dns")]
    pub(super) const fn uses_system(&self) -> bool {
        self.nameservers.is_empty()
    }

    #[cfg(not(feature = "dns"))]
    pub(super) const fn uses_system(&self) -> bool {
        true
    }
}

/// Looks names up: in DNS, or in a simulated network.
pub(crate) trait NameService: Debug + Send + Sync {
    /// Returns all addresses of a host.
    fn addresses<'a>(&'a self, host: &'a str) -> BoxFuture<'a, Result<Vec<IpAddr>, SeedError>>;

    /// Returns the targets of an SRV name.
    fn targets<'a>(&'a self, name: &'a str) -> BoxFuture<'a, Result<Vec<Target>, SeedError>>;

    /// Returns the name with the search domain in which it was last found, or else all full names that are tried.
    fn full_names(&self, _name: &str) -> Vec<String> {
        Vec::new()
    }
}

/// A target of an SRV record.
pub(crate) struct Target {
    pub(super) host: String,
    /// Zero stands for the default port.
    pub(super) port: u16,
}

type Lookups = JoinSet<Result<(usize, Vec<Contact>), SeedError>>;

/// Waits for parallel look-ups until `until`, and returns their contacts in the order of their numbers.
///
/// Returns an error if all look-ups have failed, or if some got no answer and the others found only this host. That would
/// look like evidence that the node is the first one.
pub(super) async fn gather(
    lookups: Lookups,
    until: Instant,
) -> Result<Vec<Vec<Contact>>, SeedError> {
    let (found, failed) = gather_with_error(lookups, until).await;
    match failed {
        Some(error) if found.is_empty() => Err(error),
        None | Some(SeedError::NoSuchName | SeedError::NoData) => Ok(found),
        Some(error) if found.iter().flatten().all(|contact| is_only_here(contact.addr.ip())) => {
            Err(error)
        }
        Some(_) => Ok(found),
    }
}

/// Like [`gather`], but returns all contacts together with the worst error.
pub(super) async fn gather_with_error(
    mut lookups: Lookups,
    until: Instant,
) -> (Vec<Vec<Contact>>, Option<SeedError>) {
    let mut found = Vec::new();
    let mut failed = None;
    loop {
        match tokio::time::timeout_at(until, lookups.join_next()).await {
            Ok(None) => break,
            Ok(Some(Ok(Ok(one)))) => found.push(one),
            Ok(Some(Ok(Err(error)))) => {
                failed = failed.into_iter().chain([error]).max_by_key(SeedError::severity);
            }
            Ok(Some(Err(panicked))) => failed = Some(SeedError::Other(panicked.to_string())),
            Err(_) => {
                failed = Some(SeedError::Timeout);
                break;
            }
        }
    }
    found.sort_unstable_by_key(|&(number, _)| number);
    let found: Vec<Vec<Contact>> = found.into_iter().map(|(_, contacts)| contacts).collect();
    (found, failed)
}

/// Merges the lists: the first contact of each, then the second of each, and so on. Thus a name
/// with hundreds of dead addresses does not displace the others. The shortest lists come first,
/// because a seed with a single address is the most likely to be right.
pub(super) fn interleave(mut lists: Vec<&[Contact]>) -> Vec<Contact> {
    lists.sort_by_key(|contacts| contacts.len());
    let longest = lists.last().map_or(0, |contacts| contacts.len());
    let mut taken: Vec<Contact> = Vec::new();
    for turn in 0..longest {
        for list in &lists {
            let Some(contact) = list.get(turn) else { continue };
            if taken.len() == MAX_SEEDS {
                return taken;
            }
            if !taken.contains(contact) {
                taken.push(contact.clone());
            }
        }
    }
    taken
}

/// Loopback does not count: other nodes of this host may listen there.
fn is_only_here(ip: IpAddr) -> bool {
    !ip.is_loopback() && is_own(ip)
}

/// Returns whether this host has the address.
pub(super) fn is_own(ip: IpAddr) -> bool {
    match if_addrs::get_if_addrs() {
        Ok(interfaces) => ip.is_loopback() || interfaces.iter().any(|own| own.ip() == ip),
        // Only in a sandbox that hides the interfaces: Wine, and Linux with `ip_nonlocal_bind`, let a socket bind any address.
        Err(_) => std::net::UdpSocket::bind((ip, 0)).is_ok(),
    }
}
