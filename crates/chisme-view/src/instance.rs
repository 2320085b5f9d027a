//! One instance of a service.

use std::net::SocketAddr;

use chisme_proto::{Endpoints, MemberState, Service};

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
        if a.state != b.state || a.is_busy != b.is_busy {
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
    /// Returns the addresses of the service: those of the member, IPv4 first, with the port of the service. Empty
    /// if the service has no port.
    pub fn addrs(&self) -> impl Iterator<Item = SocketAddr> + use<> {
        let port = self.service.port;
        let endpoints = if port == 0 { Endpoints::default() } else { self.member.endpoints };
        endpoints.iter().map(move |addr| SocketAddr::new(addr.ip(), port))
    }

    /// Returns the first of [`addrs`](Self::addrs).
    pub fn addr(&self) -> Option<SocketAddr> {
        self.addrs().next()
    }

    /// Returns whether its member does not answer at the moment. It may be down soon.
    pub fn is_suspected(&self) -> bool {
        self.member.state == MemberState::Suspect
    }
}
