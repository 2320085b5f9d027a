//! One instance of a service.

use std::net::SocketAddr;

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
        if a.endpoints != b.endpoints || a.record.tags != b.record.tags {
            return false;
        }
        self.service == other.service
    }
}

impl Eq for Instance {}

impl Instance {
    /// Returns the addresses of the service: those at which its member answers, IPv4 first, with the port of the service. Empty
    /// if the service has no port.
    pub fn addrs(&self) -> impl Iterator<Item = SocketAddr> + use<> {
        let port = self.service.port;
        self.member
            .service_ips()
            .filter(move |_| port != 0)
            .map(move |ip| SocketAddr::new(ip, port))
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
