//! One member of the cluster.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use chisme_proto::selection::{Departure, DepartureKind, Offer};
use chisme_proto::{
    Change, DownCause, Endpoints, Location, MemberState, MemberView, NodeName, Reachability,
    Record, Service, Session, Tags, location,
};

use super::context::NodeContext;

/// One member, as this node sees it.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Member {
    /// The node name.
    pub name: NodeName,
    /// The member's state: alive, suspect, down or left.
    pub state: MemberState,
    /// Whether the member is suspect while its host's kernel still responds. Its process is frozen,
    /// and likely to recover.
    pub is_busy: bool,
    /// Whether the member is listed as left because an operator removed it, rather than after a
    /// graceful leave.
    pub is_forgotten: bool,
    /// Why the member is down, and which node detected the failure. `None` in every other state.
    pub down_cause: Option<DownCause>,
    /// Identifies one run of the member's process. A greater session started later.
    pub session: Session,
    /// The member's addresses. If it has services, the first address of each family is where it
    /// responds to this node.
    pub(crate) endpoints: Endpoints,
    /// Whether this node can reach the member directly. Only members with services are checked.
    pub reachability: Reachability,
    /// The share of this node's pings that the member does not answer, if the member is
    /// [lossy](Reachability::Lossy). The value is an estimate, good to about 15 percentage points.
    /// It stays set if a lossy member becomes unreachable.
    pub loss_percent: Option<u8>,
    /// When the member came up, went down or left, by this node's clock. A suspicion does not
    /// change this time.
    pub since: SystemTime,
    /// Whether the member is this node.
    pub is_local: bool,
    /// Whether the member runs on the same host as this node, or is this node.
    pub is_on_this_host: bool,
    /// The member's tags and services. A member that is down or has left keeps its last record for
    /// the [`record_retention`](crate::Builder::record_retention).
    pub(crate) record: Arc<Record>,
    /// False if the tags and services are empty because this node does not have them: they have not
    /// arrived in time, exceed the [memory limit](crate::Builder::max_record_memory), or belong to
    /// a member that departed long ago. An `Updated` event reports if they arrive later.
    pub is_record_known: bool,
    /// Whether the member is up, and this node is cut off from all its peers. Set by the snapshot.
    pub(crate) is_cut_off: bool,
    /// The host's local address. Set only for this node and only if it advertises a NAT address.
    pub(crate) host_ip: Option<IpAddr>,
    pub(crate) context: NodeContext,
}

impl Member {
    /// Creates a member from the core's view of it. The `since` argument is [`MemberView::since`]
    /// converted to wall-clock time.
    pub(crate) fn new(view: MemberView, since: SystemTime, context: &NodeContext) -> Self {
        Self {
            name: view.name,
            state: view.state,
            is_busy: view.is_busy,
            is_forgotten: view.is_forgotten,
            down_cause: view.down_cause,
            session: view.session,
            endpoints: view.endpoints,
            reachability: view.reachability,
            loss_percent: view.loss_percent,
            is_cut_off: false,
            host_ip: view.host_ip,
            since,
            is_local: view.is_local,
            is_on_this_host: view.is_on_this_host,
            record: view.record,
            is_record_known: view.is_record_known,
            context: context.clone(),
        }
    }

    /// Creates a member that comes from no node: alive, without an address, and started at the
    /// given Unix time in milliseconds. Panics if `name` is not a node name.
    #[cfg(any(test, feature = "test-util"))]
    pub(crate) fn started(name: &str, unix_millis: u64) -> Self {
        Self {
            name: NodeName::parse(name).unwrap_or_else(|error| panic!("{error}")),
            state: MemberState::Alive,
            is_busy: false,
            is_forgotten: false,
            down_cause: None,
            session: chisme_proto::variants::session(unix_millis, 0),
            endpoints: Endpoints::default(),
            reachability: Reachability::Reachable,
            loss_percent: None,
            is_cut_off: false,
            host_ip: None,
            since: SystemTime::UNIX_EPOCH + Duration::from_millis(unix_millis),
            is_local: false,
            is_on_this_host: false,
            record: Record::nothing(),
            is_record_known: true,
            context: NodeContext::new(unix_millis),
        }
    }

    /// Returns the member's gossip address: the first of [`addrs`](Self::addrs). To call one of its
    /// services, use [`Instance::addr`](crate::Instance::addr).
    pub fn addr(&self) -> Option<SocketAddr> {
        self.addrs().next()
    }

    /// Returns the member's gossip address in each IP family, IPv4 first. If the member has
    /// services, these are the addresses at which it responds to this node.
    pub fn addrs(&self) -> impl Iterator<Item = SocketAddr> + use<> {
        self.endpoints.iter()
    }

    /// Returns the value of one of the member's tags.
    pub fn tag(&self, key: &str) -> Option<&str> {
        self.record.tags.get(key)
    }

    /// Returns the member's tags. A member that is down or has left keeps its last tags and
    /// services for the [`record_retention`](crate::Builder::record_retention).
    pub fn tags(&self) -> &Tags {
        &self.record.tags
    }

    /// Returns the reason, which may be empty, if the member is an agent in maintenance. Its
    /// services are then paused.
    pub fn maintenance(&self) -> Option<&str> {
        self.record.maintenance.as_deref()
    }

    /// Returns the member's services in any status, sorted by id.
    pub fn services(&self) -> impl ExactSizeIterator<Item = &Service> + Clone {
        self.record.services.values()
    }

    /// Returns the smoothed round-trip time to this member (RFC 6298, alpha 1/8), with a resolution
    /// of 1 µs.
    ///
    /// It is measured from this node's own probes and pings. The value is current even if this
    /// `Member` comes from an old snapshot.
    ///
    /// Returns `None` for this node itself, for members that are not up, and until the member's
    /// first probe, which may take as many probe periods as there are members. `Cluster::ping`
    /// measures immediately.
    pub fn rtt(&self) -> Option<Duration> {
        self.context.rtt(self.session)
    }

    /// Returns how the addresses, tags and services differ from an earlier view of this member,
    /// such as one from a [`MemberWatch`](crate::MemberWatch).
    pub fn changes_since(&self, earlier: &Self) -> Vec<Change> {
        let mut changes = Vec::new();
        if self.endpoints != earlier.endpoints {
            changes.push(Change::Addresses);
        }
        match (earlier.is_record_known, self.is_record_known) {
            (false, true) => changes.push(Change::RecordKnown),
            (true, false) => changes.push(Change::RecordUnknown),
            _ => {}
        }
        changes.extend(self.record.changes_since(&earlier.record));
        changes
    }

    /// Returns whether calls may fail because the member is suspect, or
    /// [unreachable](Self::reachability) from this node. While this node is cut off, all other
    /// members of its snapshot are in doubt. A member that was not probed yet is not in doubt.
    pub fn is_in_doubt(&self) -> bool {
        self.offer(None).is_in_doubt()
    }

    /// Returns the input of the selection rule for this member, or for one of its services.
    #[inline]
    pub(crate) fn offer<'a>(&'a self, service: Option<&'a Service>) -> Offer<'a> {
        Offer {
            name: &self.name,
            state: self.state,
            departure: if self.state.is_up() { None } else { Some(self.departure()) },
            endpoints: &self.endpoints,
            reachability: self.reachability,
            is_cut_off: self.is_cut_off,
            is_on_this_host: self.is_on_this_host,
            service,
        }
    }

    fn departure(&self) -> Departure {
        let mut kind = DepartureKind::of(self.state, self.down_cause.as_ref());
        // A node that has left does not wait for its own restart.
        if self.is_forgotten || (self.is_local && kind == DepartureKind::Left) {
            kind = DepartureKind::Removed;
        }
        Departure { kind, at: unix_time(self.since) }
    }

    /// Returns whether one of the member's services has a loopback address on another host. A
    /// client that used this address would call its own host.
    pub(crate) fn is_out_of_reach(&self, service: &Service) -> bool {
        self.offer(Some(service)).is_out_of_reach()
    }

    /// Returns the addresses at which this host reaches the member's services, IPv4 first.
    pub(crate) fn service_ips(&self) -> impl Iterator<Item = IpAddr> + use<> {
        let endpoints = match self.host_ip {
            Some(ip) => Endpoints::one((ip, 0).into()),
            None => self.endpoints,
        };
        endpoints.iter().map(|addr| addr.ip())
    }

    /// Returns the IP addresses of one of the member's services. See
    /// [`Instance::ips`](crate::Instance::ips).
    pub(crate) fn ips_of(&self, service: &Service) -> Vec<IpAddr> {
        if self.is_out_of_reach(service) {
            return Vec::new();
        }
        match location(service) {
            Location::Node(addresses) => addresses.select(self.service_ips().collect()),
            Location::Own(address) => address.parse().into_iter().collect(),
        }
    }
}

/// Returns a time of day as the selection rule counts time.
pub(crate) fn unix_time(time: SystemTime) -> Duration {
    time.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use chisme_proto::{NodeAddresses, with_location};

    use super::*;

    #[test]
    fn first_address_is_ipv4_and_falls_back_to_ipv6() {
        let service = with_location(Service::new("web", 80), Location::Node(NodeAddresses::First));
        let mut member = Member::started("a@h", 1);
        member.endpoints = Endpoints::default();
        for reachable in ["[fd00::1]:4747", "10.0.0.1:4747"] {
            let addr: std::net::SocketAddr = reachable.parse().expect("an address");
            member.endpoints.set(addr);
            assert_eq!(member.ips_of(&service), [addr.ip()]);
        }
    }
}
