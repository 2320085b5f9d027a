//! Further access to members and snapshots.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use chisme_proto::{Endpoints, Record};

use crate::{Instance, Member, Service, Snapshot};

/// The methods of [`Member`] that only the agent and the tests need.
pub trait MemberExt {
    /// Creates a member that comes from no node: alive, without an address, and started at the
    /// given Unix time in milliseconds.
    ///
    /// # Panics
    /// If `name` is not a full node name.
    fn started(name: &str, unix_millis: u64) -> Self;

    /// Sets the address of one IP family.
    #[must_use]
    fn with_addr(self, addr: SocketAddr) -> Self;

    /// Adds a service.
    #[must_use]
    fn with_service(self, service: Service) -> Self;

    /// Returns the member's address families: `ipv4`, `ipv6`, `dual` or `none`.
    fn family(&self) -> &'static str;

    /// Returns the member's tags, services and candidacies.
    fn record(&self) -> &Arc<Record>;

    /// Replaces the member's record.
    fn set_record(&mut self, record: Arc<Record>);

    /// Returns the member's addresses, with its fallback addresses.
    fn endpoints(&self) -> Endpoints;

    /// Returns the host's own address, if this is the local node and it advertises a NAT's.
    fn host_ip(&self) -> Option<IpAddr>;

    /// Sets the [`host_ip`](Self::host_ip).
    fn set_host_ip(&mut self, ip: Option<IpAddr>);

    /// Sets the round-trip time of a member that does not come from a running node.
    fn set_rtt(&mut self, rtt: Duration);

    /// Returns whether the member is down, or this node is cut off from all its peers.
    fn is_in_last_view(&self) -> bool;

    /// Returns whether the service has a loopback address on another host.
    fn is_out_of_reach(&self, service: &Service) -> bool;

    /// Returns the addresses at which this host reaches the member's services, IPv4 first.
    fn service_ips(&self) -> impl Iterator<Item = IpAddr>;

    /// Returns the IP addresses of one of the member's services.
    fn ips_of(&self, service: &Service) -> Vec<IpAddr>;
}

impl MemberExt for Member {
    fn started(name: &str, unix_millis: u64) -> Self {
        Self::started(name, unix_millis)
    }

    fn with_addr(mut self, addr: SocketAddr) -> Self {
        self.endpoints.set(addr);
        self
    }

    fn with_service(mut self, service: Service) -> Self {
        Arc::make_mut(&mut self.record).services.insert(service);
        self
    }

    fn family(&self) -> &'static str {
        match (self.endpoints.v4.is_some(), self.endpoints.v6.is_some()) {
            (true, true) => "dual",
            (true, false) => "ipv4",
            (false, true) => "ipv6",
            (false, false) => "none",
        }
    }

    fn record(&self) -> &Arc<Record> {
        &self.record
    }

    fn set_record(&mut self, record: Arc<Record>) {
        self.record = record;
    }

    fn endpoints(&self) -> Endpoints {
        self.endpoints
    }

    fn host_ip(&self) -> Option<IpAddr> {
        self.host_ip
    }

    fn set_host_ip(&mut self, ip: Option<IpAddr>) {
        self.host_ip = ip;
    }

    fn set_rtt(&mut self, rtt: Duration) {
        self.context.set_rtt(self.session, rtt);
    }

    fn is_in_last_view(&self) -> bool {
        Self::is_in_last_view(self)
    }

    fn is_out_of_reach(&self, service: &Service) -> bool {
        Self::is_out_of_reach(self, service)
    }

    fn service_ips(&self) -> impl Iterator<Item = IpAddr> {
        Self::service_ips(self)
    }

    fn ips_of(&self, service: &Service) -> Vec<IpAddr> {
        Self::ips_of(self, service)
    }
}

/// The constructor of [`Instance`], which only the agent and the tests need.
pub trait InstanceExt {
    /// Creates an instance of `service` on `member`.
    fn new(member: impl Into<Arc<Member>>, service: impl Into<Arc<Service>>) -> Self;
}

impl InstanceExt for Instance {
    fn new(member: impl Into<Arc<Member>>, service: impl Into<Arc<Service>>) -> Self {
        Self::new(member, service)
    }
}

/// The methods of [`Snapshot`] that only the agent and the tests need.
pub trait SnapshotExt {
    /// Creates a snapshot from this node and the other known members.
    fn new(local: Member, others: impl IntoIterator<Item = Member>) -> Self;

    /// Sets the preference for nearby instances, as `Builder::prefer` does for a node.
    #[must_use]
    fn prefer(self, keys: impl IntoIterator<Item: Into<String>>) -> Self;

    /// Returns a copy that also lists the members in `down`, reusing the index of `previous`.
    fn with_listed(&self, down: Vec<Member>, previous: &Snapshot) -> Snapshot;

    /// Like [`Snapshot::services`], without copies, and with the names in lower case.
    fn instances_by_service(&self) -> impl Iterator<Item = (&str, &[Instance])>;
}

impl SnapshotExt for Snapshot {
    fn new(local: Member, others: impl IntoIterator<Item = Member>) -> Self {
        Self::new(local, others)
    }

    fn prefer(self, keys: impl IntoIterator<Item: Into<String>>) -> Self {
        Self::prefer(self, keys)
    }

    fn with_listed(&self, down: Vec<Member>, previous: &Snapshot) -> Snapshot {
        Self::with_listed(self, down, previous)
    }

    fn instances_by_service(&self) -> impl Iterator<Item = (&str, &[Instance])> {
        Self::instances_by_service(self)
    }
}
