//! Resolves `--bind` and `--advertise` values, which may name an interface or a network, to local
//! addresses.

use std::fmt::Display;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::str::FromStr;

use chisme::{DEFAULT_PORT, IpNet};
use chisme_terminal::io_message;
use if_addrs::Interface;

use super::socket_address::{self, split};

/// An unresolved local address: an address, interface or network with an optional port,
/// such as `eth1` or `10.0.0.0/8:4747`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct HostAddress(String);

impl FromStr for HostAddress {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let address = Self(text.trim().to_owned());
        address.resolve(0)?;
        Ok(address)
    }
}

impl HostAddress {
    /// Resolves the value to socket addresses. An interface or network yields its first address in
    /// each address family.
    ///
    /// # Errors
    /// Fails if this host has no such interface or address. The error lists the available ones.
    pub(crate) fn resolve(&self, default_port: u16) -> Result<Vec<SocketAddr>, String> {
        let problem = match socket_address::parse(&self.0, default_port) {
            Ok(addr) => return Ok(vec![addr]),
            Err(problem) => problem,
        };
        let found =
            find_among(&if_addrs::get_if_addrs().unwrap_or_default(), &self.0, default_port);
        if found.is_empty() {
            return Err(format!(
                "{problem}. A local interface or network works too; this host has {}",
                list()
            ));
        }
        Ok(found)
    }

    /// Returns whether the resolved address may change over time. Only a literal address is
    /// considered fixed.
    pub(crate) fn may_change(&self) -> bool {
        socket_address::parse(&self.0, 0).is_err()
    }
}

/// Builds the error for a failed bind. `origin` is the setting that the address came from.
pub(crate) fn bind_error(
    addr: SocketAddr,
    origin: &impl Display,
    error: &io::Error,
) -> anyhow::Error {
    let problem = match error.kind() {
        io::ErrorKind::AddrNotAvailable => not_here(addr.ip()),
        io::ErrorKind::AddrInUse => {
            "the port is in use by another process; choose a different port".to_owned()
        }
        _ => io_message(error),
    };
    anyhow::anyhow!("cannot bind {addr} (set by {origin}): {problem}")
}

pub(super) fn not_here(ip: IpAddr) -> String {
    format!("this host has no address {ip}; it has {}", list())
}

/// Returns whether a socket on this host can be bound to `ip`.
pub(super) fn is_local(ip: IpAddr) -> bool {
    if ip.is_loopback() || ip.is_unspecified() {
        return true;
    }
    if_addrs::get_if_addrs().unwrap_or_default().iter().any(|interface| interface.ip() == ip)
}

fn find_among(interfaces: &[Interface], text: &str, default_port: u16) -> Vec<SocketAddr> {
    let (selector, port) = split(text, default_port);
    let network: Option<IpNet> = selector.parse().ok();
    let mut found: Vec<SocketAddr> = Vec::new();
    for interface in interfaces {
        let ip = interface.ip();
        let is_there = match &network {
            Some(network) => network.contains(&ip),
            None => interface.name == selector,
        };
        let is_first = !found.iter().any(|known| known.is_ipv4() == ip.is_ipv4());
        if is_there && is_first && !is_link_local(ip) {
            found.push(SocketAddr::new(ip, port));
        }
    }
    found
}

/// Returns whether `ip` is link-local. Such addresses are skipped because a peer would also need to
/// know which of its interfaces to use.
const fn is_link_local(ip: IpAddr) -> bool {
    match ip {
        IpAddr::V4(ip) => ip.is_link_local(),
        IpAddr::V6(ip) => ip.is_unicast_link_local(),
    }
}

/// Lists the local interfaces for an error message, as in `eth0 (10.0.0.7), eth1 (10.1.0.7)`.
pub(super) fn list() -> String {
    let interfaces = if_addrs::get_if_addrs().unwrap_or_default();
    let mut all = Vec::new();
    for interface in interfaces {
        if !is_link_local(interface.ip()) {
            all.push(format!("{} ({})", interface.name, interface.ip()));
        }
    }
    all.join(", ")
}

/// Resolves the `--bind` values to the addresses to listen on.
pub(crate) fn bound(addresses: &[HostAddress]) -> Result<Vec<SocketAddr>, String> {
    resolve(addresses, DEFAULT_PORT)
}

/// Resolves the `--advertise` values. The result can change over time for interfaces and networks.
///
/// # Errors
/// Fails if a value cannot be resolved, or is not a unicast address.
pub(super) fn advertised(addresses: &[HostAddress]) -> Result<Vec<SocketAddr>, String> {
    let addrs = resolve(addresses, 0)?;
    for addr in &addrs {
        let ip = addr.ip().to_canonical();
        let is_broadcast = ip == IpAddr::from([255; 4]);
        if ip.is_unspecified() || ip.is_multicast() || is_broadcast {
            return Err(format!(
                "\"{addr}\" is not a unicast address that other nodes can reach; use an address of this host, or omit the setting"
            ));
        }
    }
    Ok(addrs)
}

/// Resolves all values, allowing at most one address per address family.
fn resolve(addresses: &[HostAddress], default_port: u16) -> Result<Vec<SocketAddr>, String> {
    let mut addrs: Vec<SocketAddr> = Vec::new();
    for address in addresses {
        for addr in address.resolve(default_port)? {
            if addrs.iter().any(|known| known.is_ipv4() == addr.is_ipv4()) {
                return Err(format!(
                    "{addr} is a second address in the same address family; one IPv4 and one IPv6 address are allowed"
                ));
            }
            addrs.push(addr);
        }
    }
    Ok(addrs)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The name of the loopback interface.
    const LO: &str = if cfg!(target_os = "linux") { "lo" } else { "lo0" };

    fn find(text: &str, default_port: u16) -> Vec<SocketAddr> {
        HostAddress(text.to_owned()).resolve(default_port).unwrap_or_default()
    }

    #[test]
    fn loopback_is_found_by_name_network_and_address() {
        let loopback: SocketAddr = ([127, 0, 0, 1], 4747).into();
        for text in ["127.0.0.1:4747", "127.0.0.0/8", "127.0.0.0/8:4747", LO, &format!("{LO}:4747")]
        {
            assert_eq!(find(text, 4747).first(), Some(&loopback), "{text}");
        }
        for text in ["127.0.0.1", "127.0.0.9", "::1", "[::1]", "0.0.0.0"] {
            let ip: IpAddr = text.trim_matches(['[', ']']).parse().expect("an address");
            assert_eq!(find(text, 4747), [SocketAddr::new(ip, 4747)]);
        }
        assert_eq!(find(&format!("{LO}:9"), 4747)[0].port(), 9);
        for text in ["nowhere", "198.51.100.0/24", "fd00::7:4747", ""] {
            assert_eq!(find(text, 4747), [], "{text}");
        }
        assert!(list().contains(&format!("{LO} (127.0.0.1)")), "{}", list());
    }

    #[test]
    fn ipv6_network_has_no_port() {
        assert_eq!(split("fd00::/8", 7), ("fd00::/8", 7));
        assert_eq!(split("fd00::7:4747", 7), ("fd00::7:4747", 7));
        assert_eq!(split("eth1:0", 7), ("eth1", 0));
    }
}
