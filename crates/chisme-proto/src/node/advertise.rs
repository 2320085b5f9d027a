//! Updates this node's advertised addresses, based on peers' observations and host address changes.

use std::net::{IpAddr, SocketAddr};

use super::{Node, Phase};
use crate::types::{LAST_INCARNATION, canonical};
use crate::{Change, Endpoints};

impl Node {
    /// Records an address at which a peer saw or dialled this node.
    ///
    /// If the endpoints were guessed, the first observed address becomes the preferred endpoint.
    /// Addresses that this host does not own are not adopted, since they may belong to a NAT or
    /// load balancer.
    pub(super) fn note_observed(&mut self, addr: SocketAddr) {
        let addr = canonical(addr);
        self.local.observed = Some(addr);
        if !self.config.endpoint_is_guess {
            if self.local.endpoints.of_family(addr) == Some(addr) {
                self.local.address_table.note_answer(addr, self.now);
            }
            return;
        }
        if self.local.endpoints.contains(addr) {
            self.local.address_table.note_answer(addr, self.now);
        }
        let is_on_host = self.config.addresses.contains(&addr.ip());
        let may_be_on_host = is_on_host || self.config.addresses.is_empty();
        let mut endpoints = self.local.endpoints;
        if may_be_on_host && self.local.is_better(addr) {
            endpoints.set(addr);
            if is_on_host {
                self.local.address_table.note_answer(addr, self.now);
            }
            if !addr.ip().is_loopback() {
                endpoints.drop_loopback();
            }
            return self.advertise(endpoints);
        }
        let is_first = self.local.witnessed.of_family(addr).is_none();
        if is_first && (is_on_host || self.local.endpoints.contains(addr)) {
            self.local.witnessed.set(addr);
            endpoints.prefer(addr);
            self.advertise(endpoints);
        }
    }

    /// Changes this node's endpoints, and publishes them in a new version of its record.
    ///
    /// A broadcast alone is easily lost, because the nodes on one host move together, and send it
    /// to each other's old addresses. Anti-entropy compares record versions, so it repairs the
    /// record. Without the record, a third of the runs of the `addresses-change` scenario leave an
    /// old address behind for good.
    fn advertise(&mut self, endpoints: Endpoints) {
        if endpoints == self.local.endpoints {
            return;
        }
        self.local.endpoints = endpoints;
        self.local.has_moved |= self.local.has_had_peer;
        let has_record = self.local.progress.version > 0;
        if self.phase == Phase::Running && (self.local.has_moved || has_record) {
            self.publish_record();
        }
    }

    /// Returns a local address if the advertised address belongs to a NAT. Without hairpin NAT,
    /// programs on this host cannot reach the advertised address.
    pub(super) fn host_ip(&self) -> Option<IpAddr> {
        let advertised = self.local.endpoints.iter().next()?.ip();
        if advertised.is_loopback() || self.config.addresses.contains(&advertised) {
            return None;
        }
        let mut advertised = self.local.endpoints.all().map(|addr| addr.ip());
        advertised.find(|ip| self.config.addresses.contains(ip))
    }

    /// Advertises new endpoints after the host's addresses change. Peers keep using the old path
    /// until this node answers an Echo at a new address.
    pub(super) fn move_to(&mut self, mut endpoints: Endpoints, all: Vec<IpAddr>) {
        if !endpoints.are_usable() {
            return;
        }
        let mut lost = self.config.addresses.clone();
        lost.retain(|ip| !all.contains(ip));
        if !lost.is_empty() {
            self.run(|components, cx| components.lifelines.reopen(cx));
        }
        let events = self.members.set_host_addresses(&all);
        self.emit_events(events);
        self.config.addresses = all;
        let mut has_lost_one = false;
        for first in self.local.endpoints.iter() {
            if !self.config.addresses.contains(&first.ip()) && !endpoints.contains(first) {
                has_lost_one = true;
            }
        }
        if self.config.endpoint_is_guess {
            self.prefer_known(&mut endpoints);
        }
        if endpoints == self.local.endpoints {
            return;
        }
        self.advertise(endpoints);
        if has_lost_one {
            self.local.witnessed = Endpoints::default();
        }
        if self.local.incarnation >= LAST_INCARNATION {
            self.start_session_above(self.local.session);
        } else {
            // Raise the incarnation, as for a refutation, so that peers accept the new endpoints.
            self.raise_incarnation_above(self.local.incarnation);
        }
        self.emit_own_changes(vec![Change::Addresses]);
        self.follow_siblings(&lost);
    }

    /// Looks for the other members on this host at its new address, because they have moved too.
    /// Without a seed or a peer elsewhere, nothing else would connect them again.
    fn follow_siblings(&mut self, lost: &[IpAddr]) {
        let Some(own) = self.local.endpoints.iter().next() else { return };
        let mut siblings = Vec::new();
        for member in self.members.iter().filter(|member| member.is_up()) {
            if let Some(old) = self.local.address_of(member)
                && lost.contains(&old.ip())
            {
                siblings.push((member.id(), SocketAddr::new(own.ip(), old.port())));
            }
        }
        for (id, addr) in siblings {
            self.members.set_seen(&id, addr, self.now);
            self.run(|components, cx| components.paths.probe_other_addresses(&id, cx));
        }
    }

    /// Reorders `endpoints` so that the currently preferred addresses stay first. If the host has
    /// lost one of them, an address from the same subnet takes its place.
    fn prefer_known(&self, endpoints: &mut Endpoints) {
        for first in self.local.endpoints.iter() {
            let has_it = self.config.addresses.contains(&first.ip());
            if has_it || endpoints.contains(first) {
                endpoints.prefer(first);
                continue;
            }
            let in_network = endpoints.all().find(|addr| share_subnet(addr.ip(), first.ip()));
            if let Some(addr) = in_network {
                endpoints.prefer(addr);
            }
        }
        // Give top priority to the address at which peers last saw this node. If an interface goes
        // down and comes back, its address thus becomes the preferred one again.
        if let Some(observed) = self.local.observed
            && self.config.addresses.contains(&observed.ip())
            && endpoints.contains(observed)
        {
            endpoints.prefer(observed);
        }
    }
}

/// Guesses whether two addresses share a subnet, assuming /24 for IPv4 and /64 for IPv6.
fn share_subnet(one: IpAddr, other: IpAddr) -> bool {
    match (one, other) {
        (IpAddr::V4(one), IpAddr::V4(other)) => one.octets()[..3] == other.octets()[..3],
        (IpAddr::V6(one), IpAddr::V6(other)) => one.segments()[..4] == other.segments()[..4],
        _ => false,
    }
}
