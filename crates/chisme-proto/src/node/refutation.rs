//! Changes of this node itself: its incarnation, its session and its addresses.

use std::net::{IpAddr, SocketAddr};

use rand::RngExt;

use super::{Components, Node, Phase};
use crate::types::{Incarnation, LAST_INCARNATION, canonical};
use crate::wire::Update;
use crate::{Endpoints, Event, MemberState, Output, Session, StopReason};

impl Node {
    /// Handles an update about this node. Anybody may send it, also a member that is down here.
    pub(super) fn hear_of_me(&mut self, update: &Update) {
        if update.session != self.me.session {
            self.counters.updates_withheld += 1;
            return;
        }
        let status = update.status();
        match status.state {
            // Only a faulty member can have made that up. Others would not believe an earlier incarnation.
            MemberState::Alive if status.incarnation > self.me.incarnation => {
                self.refute(status.incarnation);
            }
            MemberState::Alive => {}
            MemberState::Suspect | MemberState::Down => self.refute(status.incarnation),
            // A member that has left cannot come back in the same session.
            MemberState::Left => self.take_session_above(self.me.session),
        }
    }

    /// Refutes a suspicion or a Down with a higher incarnation, if it is about the present one.
    pub(super) fn refute(&mut self, accused: Incarnation) {
        if accused >= LAST_INCARNATION {
            // In this session, no member would believe that this node is there.
            return self.take_session_above(self.me.session);
        }
        if accused < self.me.incarnation {
            self.counters.updates_withheld += 1;
            return;
        }
        self.counters.refutations += 1;
        self.me.incarnation = self.components.swim.refute(accused);
        self.announce();
    }

    /// Tells others at once what this node says of itself now.
    fn announce(&mut self) {
        self.run(|components, cx| components.gossip.forward_soon(cx));
    }

    /// This node hears others again after a long silence, so it may have been cut off. It drops the updates that wait, and
    /// asks the suspects again.
    pub(super) fn silence_ended(&mut self) {
        self.run(|components, cx| {
            components.swim.retract(cx);
            components.detector.silence_ended(cx);
        });
    }

    /// A newer session of this node's name is known: the node takes one above it.
    pub(super) fn go_above(&mut self, known: Session) {
        let is_too_far = self.run(|_, cx| cx.is_too_far(known));
        if known > self.me.session && !is_too_far {
            self.take_session_above(known);
        }
    }

    fn take_session_above(&mut self, known: Session) {
        self.me.session = known.above(self.rng.random());
        self.me.incarnation = 0;
        tracing::info!(session = %self.me.session, "this node takes a new session");
        self.run(|components, cx| {
            components.swim.restart(cx);
            components.swim.tell_of_self();
            components.gossip.forward_soon(cx);
            components.records.restart(cx);
            components.messages.restart(cx);
            components.sync.view_changed(cx);
            components.join.restart(cx);
            // Members that have ignored the old session get the time to answer.
            components.detector.restart(cx);
        });
    }

    /// A contact sees this node at this address, or has dialled it there. Of guessed endpoints, the first one that a
    /// peer has seen comes first. It may be that of a NAT or a balancer, so it counts only if this host has it.
    pub(super) fn observed(&mut self, addr: SocketAddr) {
        let addr = canonical(addr);
        self.me.observed = Some(addr);
        if !self.config.endpoint_is_guess {
            if self.me.endpoints.of_family(addr) == Some(addr) {
                self.me.is_reached = true;
            }
            return;
        }
        if self.me.endpoints.contains(addr) {
            self.me.is_reached = true;
        }
        let is_on_host = self.config.addresses.contains(&addr.ip());
        let may_be_on_host = is_on_host || self.config.addresses.is_empty();
        if may_be_on_host && self.me.is_better(addr) {
            self.me.endpoints.set(addr);
            if !addr.ip().is_loopback() {
                self.me.endpoints.drop_loopback();
            }
            return;
        }
        let is_first = self.me.witnessed.of_family(addr).is_none();
        if is_first && (is_on_host || self.me.endpoints.contains(addr)) {
            self.me.witnessed.set(addr);
            self.me.endpoints.prefer(addr);
        }
    }

    /// This host has other addresses. Others keep the old path until this node answers an Echo at the new one.
    pub(super) fn move_to(&mut self, mut endpoints: Endpoints, all: Vec<IpAddr>) {
        if !endpoints.are_usable() {
            return;
        }
        self.config.addresses = all;
        let mut has_lost_one = false;
        for first in self.me.endpoints.iter() {
            if !self.config.addresses.contains(&first.ip()) && !endpoints.contains(first) {
                has_lost_one = true;
            }
        }
        if self.config.endpoint_is_guess {
            self.prefer_known(&mut endpoints);
        }
        if endpoints == self.me.endpoints {
            return;
        }
        self.me.endpoints = endpoints;
        if has_lost_one {
            self.me.witnessed = Endpoints::default();
        }
        if self.me.incarnation >= LAST_INCARNATION {
            self.take_session_above(self.me.session);
        } else {
            // As if somebody had suspected this node.
            self.me.incarnation = self.components.swim.refute(self.me.incarnation);
            self.announce();
        }
        self.output(Output::Event(Event::SelfUpdated(self.local())));
    }

    /// The address that peers know stays the first as long as this host has it. If it is lost, a new one of the same network
    /// takes its place.
    fn prefer_known(&self, endpoints: &mut Endpoints) {
        for first in self.me.endpoints.iter() {
            let has_it = self.config.addresses.contains(&first.ip());
            if has_it || endpoints.contains(first) {
                endpoints.prefer(first);
                continue;
            }
            let in_network = endpoints.all().find(|addr| are_neighbours(addr.ip(), first.ip()));
            if let Some(addr) = in_network {
                endpoints.prefer(addr);
            }
        }
        // Peers have seen this node there, perhaps before an interface was down for a moment.
        if let Some(observed) = self.me.observed
            && self.config.addresses.contains(&observed.ip())
            && endpoints.contains(observed)
        {
            endpoints.prefer(observed);
        }
    }

    /// If `sync` has found that other lengths of datagrams arrive than before, foca writes packets of that length.
    pub(super) fn follow_longest(&mut self) {
        let longest = self.components.sync.longest;
        if longest != self.me.longest {
            self.me.longest = longest;
            self.run(|components, cx| components.swim.restart(cx));
        }
    }

    pub(super) fn stop(&mut self, reason: StopReason) {
        // Others may have left a moment ago, and told only this node.
        self.run(Components::forward);
        self.phase = Phase::Stopped;
        self.output(Output::Stopped(reason));
    }
}

/// Returns whether two addresses probably belong to one network. Most networks have at most this size.
fn are_neighbours(one: IpAddr, other: IpAddr) -> bool {
    match (one, other) {
        (IpAddr::V4(one), IpAddr::V4(other)) => one.octets()[..3] == other.octets()[..3],
        (IpAddr::V6(one), IpAddr::V6(other)) => one.segments()[..4] == other.segments()[..4],
        _ => false,
    }
}
