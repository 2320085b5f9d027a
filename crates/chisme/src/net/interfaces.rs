//! Reads the network interfaces of this host and chooses the addresses that a node advertises.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};
use std::path::Path;

use chisme_proto::{Endpoints, IpNet};
use if_addrs::{IfAddr, Interface};

use super::address_watch::AddressWatch;
use super::transport::wanted_endpoints;
use crate::system::os::temporary_addresses;

/// Tracks auto-detected endpoints, which change when the host switches networks or gets a new
/// address.
#[derive(Debug)]
pub(crate) struct GuessedEndpoints {
    bound: Vec<SocketAddr>,
    last: Endpoints,
    has_gone_offline: bool,
    changes: AddressWatch,
}

impl GuessedEndpoints {
    pub(crate) fn new(bound: Vec<SocketAddr>, endpoints: Endpoints) -> Self {
        Self { bound, last: endpoints, has_gone_offline: false, changes: AddressWatch::start() }
    }

    /// Returns the new endpoints and all host addresses, if the endpoints have changed. A host that
    /// has lost its last address gets loopback endpoints, as it does when it starts offline.
    pub(crate) fn changed(&mut self) -> Option<(Endpoints, Vec<IpAddr>)> {
        // A host that has gone offline must notice at once that it is back. Otherwise it would tell
        // its peers on other hosts to call its services at a loopback address.
        let may_be_back = self.has_gone_offline && self.changes.take_notification();
        if !may_be_back && !self.changes.take_change() {
            return None;
        }
        let (endpoints, _) = guess(&self.bound);
        if endpoints == self.last {
            return None;
        }
        self.last = endpoints;
        self.has_gone_offline = endpoints.iter().all(|addr| addr.ip().is_loopback());
        Some((endpoints, addresses()))
    }
}

/// Addresses reserved for documentation (RFC 5737, RFC 3849). Connecting a UDP socket to one sends
/// nothing, but makes the kernel choose the source address.
const ROUTE_PROBE_ADDRESSES: [IpAddr; 2] = [
    IpAddr::V4(Ipv4Addr::new(192, 0, 2, 1)),
    IpAddr::V6(Ipv6Addr::new(0x2001, 0xdb8, 0, 0, 0, 0, 0, 1)),
];

/// Returns the endpoints to advertise, and whether they were auto-detected.
pub(crate) fn advertised(bound: &[SocketAddr], advertise: &[SocketAddr]) -> (Endpoints, bool) {
    if advertise.is_empty() {
        return guess(bound);
    }
    let mut endpoints = wanted_endpoints(bound, advertise);
    let (others, _) = guess(bound);
    // Append the detected addresses as fallbacks for peers on the same network.
    for addr in others.all().filter(|addr| !addr.ip().is_loopback()) {
        endpoints.add_last(addr);
    }
    (endpoints, false)
}

/// Returns the endpoints at which the `bound` addresses can be reached, and whether any had to be
/// auto-detected because a socket is bound to a wildcard address.
fn guess(bound: &[SocketAddr]) -> (Endpoints, bool) {
    let mut endpoints = Endpoints::default();
    let mut guessed = false;
    for &addr in bound {
        if !addr.ip().is_unspecified() {
            endpoints.set(addr);
            continue;
        }
        guessed = true;
        // Prefer the default route's source address, but list the other addresses too, because
        // peers may be on another network.
        let all = addresses();
        let mut candidates = Vec::new();
        for destination in ROUTE_PROBE_ADDRESSES {
            if let Some(ip) = source_towards(destination) {
                candidates.extend(stable_address(ip, &all));
            }
        }
        candidates.extend(&all);
        for ip in candidates {
            let is_usable = is_routable(&ip) || all.contains(&ip);
            if is_usable && (is_dual_stack(bound) || ip.is_ipv4() == addr.is_ipv4()) {
                endpoints.add(SocketAddr::new(ip, addr.port()));
            }
        }
    }
    if endpoints.is_empty() {
        // No usable address was found. Fall back to loopback, which peers on the same host can
        // still reach.
        for &addr in bound {
            if addr.is_ipv4() || is_dual_stack(bound) {
                endpoints.set((Ipv4Addr::LOCALHOST, addr.port()).into());
            }
            if addr.is_ipv6() {
                endpoints.set((Ipv6Addr::LOCALHOST, addr.port()).into());
            }
        }
    }
    (endpoints, guessed)
}

/// Returns whether the node has a single socket, which takes both IPv4 and IPv6.
fn is_dual_stack(bound: &[SocketAddr]) -> bool {
    matches!(bound, [only] if only.ip() == Ipv6Addr::UNSPECIFIED)
}

/// Returns whether `ip` is routable: not loopback, unspecified or link-local.
fn is_routable(ip: &IpAddr) -> bool {
    let is_link_local = match ip {
        IpAddr::V4(ip) => ip.is_link_local(),
        IpAddr::V6(ip) => ip.is_unicast_link_local(),
    };
    !ip.is_loopback() && !ip.is_unspecified() && !is_link_local
}

/// Returns the local addresses that other hosts may be able to reach. A container bridge's address
/// is included only if the default route uses it, or if the host has no other address of that
/// family.
pub(crate) fn addresses() -> Vec<IpAddr> {
    // A failure is not fatal, because `guess` can still use the default route's source address.
    let interfaces = if_addrs::get_if_addrs().unwrap_or_default();
    let temporary = temporary_addresses();
    let mut found = Vec::new();
    for (index, interface) in interfaces.iter().enumerate() {
        let ip = interface.ip();
        if is_floating(interface, &interfaces[..index], &interfaces) {
            continue;
        }
        let sysfs = Path::new("/sys/class/net").join(&interface.name);
        // Skip disabled interfaces. They may hold addresses that do not identify this host, such as
        // Kubernetes service IPs.
        if is_routable(&ip) && !temporary.contains(&ip) && !is_admin_down(&sysfs) {
            found.push((is_container_bridge(&sysfs), ip));
        }
    }
    if found.is_empty() {
        return link_local_addresses(&interfaces);
    }
    found.sort();
    let towards_default: Vec<IpAddr> =
        ROUTE_PROBE_ADDRESSES.into_iter().filter_map(source_towards).collect();
    let mut addresses = Vec::new();
    for &(is_bridge, ip) in &found {
        let has_ordinary_address = found.iter().any(|(other_is_bridge, other_ip)| {
            !other_is_bridge && other_ip.is_ipv4() == ip.is_ipv4()
        });
        if !is_bridge || !has_ordinary_address || towards_default.contains(&ip) {
            addresses.push(ip);
        }
    }
    addresses
}

/// Returns the IPv4 link-local addresses (169.254.0.0/16), which hosts assign themselves when DHCP
/// is unavailable. IPv6 link-local addresses are excluded because they need a scope id.
fn link_local_addresses(interfaces: &[Interface]) -> Vec<IpAddr> {
    let all = interfaces.iter().map(Interface::ip);
    all.filter(|ip| matches!(ip, IpAddr::V4(ip) if ip.is_link_local())).collect()
}

/// Returns whether `address` is a secondary address of its interface, such as a keepalived virtual
/// IP, and so may move to another host at any time.
///
/// `earlier` holds the entries listed before `address`. The system lists primary addresses first.
fn is_floating(address: &Interface, earlier: &[Interface], all: &[Interface]) -> bool {
    let network = network_of(address);
    if is_single_address(network) {
        let mut own = networks_on_same_device(address, all);
        return own.any(|own| !is_single_address(own) && is_routable(&own.addr()));
    }
    address.ip().is_ipv4()
        && networks_on_same_device(address, earlier).any(|own| own.trunc() == network.trunc())
}

/// Returns the networks in `list` that have the same device and address family as `address`.
fn networks_on_same_device(address: &Interface, list: &[Interface]) -> impl Iterator<Item = IpNet> {
    let same = list.iter().filter(|other| device(other) == device(address));
    same.filter(|other| other.ip().is_ipv4() == address.ip().is_ipv4()).map(network_of)
}

/// Returns the interface name without its alias suffix: `eth0` for `eth0:1`.
fn device(interface: &Interface) -> &str {
    interface.name.split_once(':').map_or(&interface.name, |(device, _)| device)
}

fn network_of(interface: &Interface) -> IpNet {
    let prefix_len = match &interface.addr {
        IfAddr::V4(addr) => addr.prefixlen,
        IfAddr::V6(addr) => addr.prefixlen,
    };
    IpNet::new(interface.ip(), prefix_len).unwrap_or_else(|_| interface.ip().into())
}

fn is_single_address(network: IpNet) -> bool {
    network.prefix_len() == network.max_prefix_len()
}

/// Returns whether the interface is a bridge with no uplink, such as `docker0`.
fn is_container_bridge(sysfs: &Path) -> bool {
    let Ok(ports) = std::fs::read_dir(sysfs.join("brif")) else { return false };
    for port in ports.flatten() {
        let port = sysfs.with_file_name(port.file_name());
        // A port with a device type, such as a VXLAN tunnel, is an uplink. Container veth pairs
        // have no device type.
        let uevent = std::fs::read_to_string(port.join("uevent")).unwrap_or_default();
        if uevent.contains("DEVTYPE=") {
            return false;
        }
        let Ok(parts) = std::fs::read_dir(port) else { continue };
        for part in parts.flatten() {
            let name = part.file_name();
            let name = name.to_string_lossy();
            // These entries also mark an uplink: a physical device, a TAP device, or a VLAN or
            // bond.
            if matches!(&*name, "device" | "tun_flags") || name.starts_with("lower_") {
                return false;
            }
        }
    }
    true
}

/// Returns whether an interface is administratively down. An interface that has only lost its
/// carrier does not count, because the link may come back at any time.
fn is_admin_down(sysfs: &Path) -> bool {
    /// The "interface is up" flag from `linux/if.h`.
    const IFF_UP: u32 = 1;
    let text = std::fs::read_to_string(sysfs.join("flags")).unwrap_or_default();
    let flags = u32::from_str_radix(text.trim().trim_start_matches("0x"), 16);
    flags.is_ok_and(|flags| flags & IFF_UP == 0)
}

/// Returns `ip` unchanged unless it is a temporary IPv6 address. In that case, returns a stable
/// address from the same /64, or `None` if there is none. `all` lists the host's stable addresses.
fn stable_address(ip: IpAddr, all: &[IpAddr]) -> Option<IpAddr> {
    let IpAddr::V6(v6) = ip else { return Some(ip) };
    if all.is_empty() || all.contains(&ip) {
        return Some(ip);
    }
    for other in all {
        if let IpAddr::V6(other_v6) = other
            && other_v6.segments()[..4] == v6.segments()[..4]
        {
            return Some(*other);
        }
    }
    None
}

/// Returns the source address that the kernel would use to reach `destination`.
fn source_towards(destination: IpAddr) -> Option<IpAddr> {
    let any: SocketAddr = match destination {
        IpAddr::V4(_) => (Ipv4Addr::UNSPECIFIED, 0).into(),
        IpAddr::V6(_) => (Ipv6Addr::UNSPECIFIED, 0).into(),
    };
    let socket = UdpSocket::bind(any).ok()?;
    socket.connect((destination, 9)).ok()?;
    let ip = socket.local_addr().ok()?.ip();
    if ip.is_unspecified() { None } else { Some(ip) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_unspecified_addresses_need_a_guess() {
        let bound = [SocketAddr::from(([127, 0, 0, 1], 4747))];
        assert_eq!(guess(&bound), (Endpoints::one(bound[0]), false));
        let (endpoints, guessed) = guess(&[SocketAddr::from(([0, 0, 0, 0], 4747))]);
        assert!(guessed && endpoints.v4.is_some_and(|v4| !v4.ip().is_unspecified()));
    }
}
