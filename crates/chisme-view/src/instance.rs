//! One instance of a service.

use std::net::{IpAddr, SocketAddr};

use chisme_proto::Service;

use crate::Member;

/// A service on one member.
#[derive(Clone, Debug)]
pub struct Instance {
    /// The member that offers it, with its tags, zone and round trip.
    pub member: Member,
    /// The service as that member registered it.
    pub service: Service,
}

/// Two instances are equal if a caller of the service cannot tell them apart. The other services of the member and the
/// round trip to it do not count.
impl PartialEq for Instance {
    fn eq(&self, other: &Self) -> bool {
        let a = &self.member;
        let b = &other.member;
        if a.name != b.name || a.session != b.session || a.is_local != b.is_local {
            return false;
        }
        if a.state != b.state || a.is_busy != b.is_busy || a.reachability != b.reachability {
            return false;
        }
        if a.endpoints != b.endpoints || a.host_ip != b.host_ip || a.record.tags != b.record.tags {
            return false;
        }
        self.service == other.service
    }
}

impl Eq for Instance {}

impl Instance {
    /// Returns the IP addresses of the service, IPv4 first: its own, or those at which its member answers. Empty if its address
    /// is a [host name](Self::host_name).
    pub fn ips(&self) -> Vec<IpAddr> {
        self.member.ips_of(&self.service)
    }

    /// Returns the address of the service, if that is a host name. Callers resolve it themselves.
    pub fn host_name(&self) -> Option<&str> {
        let address = self.service.address.as_str();
        if address.is_empty() || address.parse::<IpAddr>().is_ok() { None } else { Some(address) }
    }

    /// Returns [`ips`](Self::ips) with the port of the service. Empty if the service has no port.
    pub fn addrs(&self) -> impl Iterator<Item = SocketAddr> + use<> {
        let port = self.service.port;
        let ips = if port == 0 { Vec::new() } else { self.ips() };
        ips.into_iter().map(move |ip| SocketAddr::new(ip, port))
    }

    /// Returns `HOST:PORT` for a URL, with the host name or the first IP address. None if the service has no port.
    pub fn authority(&self) -> Option<String> {
        match self.host_name() {
            Some(host) if self.service.port != 0 => Some(format!("{host}:{}", self.service.port)),
            _ => self.addr().map(|addr| addr.to_string()),
        }
    }

    /// Returns the first of [`addrs`](Self::addrs).
    pub fn addr(&self) -> Option<SocketAddr> {
        self.addrs().next()
    }

    /// Returns whether calls may fail: its member is suspected, or not known to be reachable from this node.
    pub fn is_in_doubt(&self) -> bool {
        self.member.is_in_doubt()
    }
}
