//! Parses `--advertise` and resolves the host names in it.

use std::net::{IpAddr, SocketAddr};
use std::str::FromStr;

use chisme::internal::{Resolver, Seed};

use super::host_address::{self, HostAddress};
use super::socket_address;

/// One entry of `--advertise`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Advertised {
    Address(HostAddress),
    /// A host name and port. Port 0 means the bound port.
    HostName(String, u16),
}

impl FromStr for Advertised {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let error = match text.parse() {
            Ok(address) => return Ok(Self::Address(address)),
            Err(error) => error,
        };
        let (host, port) = socket_address::split(text.trim(), 0);
        let has_letter = host.contains(|character: char| character.is_ascii_alphabetic());
        if has_letter && !host.contains(':') && format!("dns+{host}").parse::<Seed>().is_ok() {
            return Ok(Self::HostName(host.to_owned(), port));
        }
        Err(error)
    }
}

impl Advertised {
    pub(crate) fn may_change(&self) -> bool {
        match self {
            Self::Address(address) => address.may_change(),
            Self::HostName(..) => true,
        }
    }

    pub(crate) const fn is_host_name(&self) -> bool {
        matches!(self, Self::HostName(..))
    }
}

/// Resolves only the entries that need no DNS lookup.
///
/// # Errors
/// Fails if an address cannot be found or is unusable by other nodes.
pub(crate) fn without_host_names(entries: &[Advertised]) -> Result<Vec<SocketAddr>, String> {
    let mut addresses = Vec::new();
    for entry in entries {
        if let Advertised::Address(address) = entry {
            addresses.push(address.clone());
        }
    }
    host_address::advertised(&addresses)
}

/// Resolves the addresses to advertise. An address from a host name is used only if no other entry
/// has provided an address of the same family.
///
/// # Errors
/// Fails if an entry cannot be resolved or is unusable by other nodes.
pub(crate) async fn resolve(
    entries: &[Advertised],
    resolver: &Resolver,
) -> Result<Vec<SocketAddr>, String> {
    let mut addrs = without_host_names(entries)?;
    for entry in entries {
        let Advertised::HostName(host, port) = entry else { continue };
        for ip in addresses_of(host, resolver).await? {
            if addrs.iter().all(|known| known.is_ipv4() != ip.is_ipv4()) {
                addrs.push(SocketAddr::new(ip, *port));
            }
        }
    }
    Ok(addrs)
}

async fn addresses_of(host: &str, resolver: &Resolver) -> Result<Vec<IpAddr>, String> {
    let mut ips = resolver.addresses(host).await.map_err(|error| {
        let interfaces = host_address::list();
        format!(
            "cannot resolve {host}: {error}; it is no interface either: this host has {interfaces}"
        )
    })?;
    // Debian's /etc/hosts maps the machine's own name to 127.0.1.1.
    ips.retain(|ip| !ip.is_loopback() && !ip.is_unspecified() && !ip.is_multicast());
    if ips.is_empty() {
        return Err(format!(
            "{host} has no address that other hosts can reach: check DNS and /etc/hosts"
        ));
    }
    Ok(ips)
}
