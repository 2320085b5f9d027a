//! One instance of a service.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use chisme_proto::Service;

use super::member::Member;

/// An instance of a service, running on one member. Cloning it copies two pointers.
#[derive(Clone, Debug)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[non_exhaustive]
pub struct Instance {
    /// The member that hosts the instance, with its tags and round-trip time.
    pub member: Arc<Member>,
    /// The service as that member registered it.
    pub service: Arc<Service>,
}

/// Two instances are equal if they look the same to a client. The member's other services and its
/// round-trip time are ignored.
impl PartialEq for Instance {
    fn eq(&self, other: &Self) -> bool {
        if Arc::ptr_eq(&self.member, &other.member) {
            return self.service == other.service;
        }
        let a = &self.member;
        let b = &other.member;
        if a.name != b.name || a.session != b.session || a.is_local != b.is_local {
            return false;
        }
        if a.is_on_this_host != b.is_on_this_host || a.is_cut_off != b.is_cut_off {
            return false;
        }
        if a.state != b.state || a.is_busy != b.is_busy || a.reachability != b.reachability {
            return false;
        }
        if a.loss_percent != b.loss_percent {
            return false;
        }
        if a.endpoints != b.endpoints || a.host_ip != b.host_ip || a.record.tags != b.record.tags {
            return false;
        }
        a.record.maintenance == b.record.maintenance && self.service == other.service
    }
}

impl Eq for Instance {}

impl Instance {
    /// Pairs a member with one of its [services](Member::services), for example to learn the
    /// addresses that a member's services had before it went down.
    pub fn new(member: impl Into<Arc<Member>>, service: impl Into<Arc<Service>>) -> Self {
        Self { member: member.into(), service: service.into() }
    }

    /// Returns the service's IP addresses, IPv4 first: its own address, or else those at which its
    /// member is reachable. Empty if the address is a [host name](Self::host_name), or a loopback
    /// address of another host.
    pub fn ips(&self) -> Vec<IpAddr> {
        self.member.ips_of(&self.service)
    }

    /// Returns the service's address if it is a host name. The caller must resolve it.
    pub fn host_name(&self) -> Option<&str> {
        if self.member.is_out_of_reach(&self.service) {
            return None;
        }
        self.service.address().filter(|address| address.parse::<IpAddr>().is_err())
    }

    /// Returns [`ips`](Self::ips) with the port of the service. Empty if the service has no port.
    pub fn addrs(&self) -> impl Iterator<Item = SocketAddr> + use<> {
        let port = self.service.port();
        let ips = if port == 0 { Vec::new() } else { self.ips() };
        ips.into_iter().map(move |ip| SocketAddr::new(ip, port))
    }

    /// Returns `HOST:PORT` for a URL, with the host name or the first IP address. None if the
    /// service has no port.
    pub fn authority(&self) -> Option<String> {
        match self.host_name() {
            Some(host) if self.service.port() != 0 => {
                Some(format!("{host}:{}", self.service.port()))
            }
            _ => self.addr().map(|addr| addr.to_string()),
        }
    }

    /// Returns the first of [`addrs`](Self::addrs).
    pub fn addr(&self) -> Option<SocketAddr> {
        self.addrs().next()
    }

    /// Returns whether calls may fail because the member is suspect, because this node is cut off
    /// from all its peers, or because the service is at the address of a member that is unreachable
    /// from this node.
    pub fn is_in_doubt(&self) -> bool {
        self.member.offer(Some(&self.service)).is_in_doubt()
    }
}

#[cfg(test)]
mod tests {
    use chisme_proto::{MemberState, Reachability, variants};

    use super::*;

    /// A service watch wakes only if its instances compare unequal.
    #[test]
    fn instances_differ_in_each_field_that_clients_see() {
        let usual = Instance::new(Member::started("a@h", 1), Service::new("web", 80));
        // A new field stops this pattern from compiling. If clients see it, add a change below.
        #[rustfmt::skip]
        let Member {
            name: _, session: _, state: _, is_busy: _, is_local: _, is_on_this_host: _,
            reachability: _, loss_percent: _, is_cut_off: _, endpoints: _, host_ip: _, record: _,
            is_forgotten: _, down_cause: _, since: _, is_record_known: _, context: _,
        } = *usual.member;
        let changes: [fn(&mut Member); 13] = [
            |member| member.name = Member::started("b@h", 1).name,
            |member| member.session = variants::session(2, 0),
            |member| member.state = MemberState::Suspect,
            |member| member.is_busy = true,
            |member| member.is_local = true,
            |member| member.is_cut_off = true,
            |member| member.is_on_this_host = true,
            |member| member.reachability = Reachability::Unreachable,
            |member| member.loss_percent = Some(70),
            |member| member.endpoints.set(([10, 0, 0, 1], 4747).into()),
            |member| member.host_ip = Some([10, 0, 0, 1].into()),
            |member| Arc::make_mut(&mut member.record).tags = [("zone", "a")].into(),
            |member| Arc::make_mut(&mut member.record).maintenance = Some(String::new()),
        ];
        for change in changes {
            let mut changed = usual.clone();
            change(Arc::make_mut(&mut changed.member));
            assert_ne!(changed, usual);
        }
        for member in [Arc::clone(&usual.member), Arc::new(Member::started("a@h", 1))] {
            assert_eq!(Instance::new(Arc::clone(&member), Service::new("web", 80)), usual);
            assert_ne!(Instance::new(member, Service::new("web", 81)), usual);
        }
    }
}
