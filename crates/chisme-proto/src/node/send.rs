//! The send path: outgoing datagrams, and events for the application.

use std::net::SocketAddr;

use super::Node;
use crate::context::{Carrier, Transmission};
use crate::types::Id;
use crate::wire::{Body, ContentKind, Item};
use crate::{Event, Output, Session};

/// The maximum number of datagrams queued for the driver. Further datagrams are dropped and
/// counted.
pub const MAX_OUTPUTS: usize = 16_384;

impl Node {
    pub(super) fn output(&mut self, output: Output) {
        if matches!(output, Output::Transmit { .. }) && self.outputs.len() >= MAX_OUTPUTS {
            self.counters.outputs_dropped += 1;
            return;
        }
        if matches!(output, Output::Event(_)) {
            self.run(|components, cx| components.leases.members_changed(cx));
        }
        if matches!(output, Output::Event(Event::Suspect(_))) {
            self.counters.suspicions += 1;
        }
        self.outputs.push_back(output);
    }

    pub(super) fn emit_events(&mut self, events: impl IntoIterator<Item = Event>) {
        for event in events {
            self.output(Output::Event(event));
        }
    }

    /// Seals `body` for the process with the given session and sends it to `to`.
    pub(super) fn send(&mut self, to: SocketAddr, session: Session, body: &Body<'_>, by: Carrier) {
        let bytes = self.run(|components, cx| components.security.seal(session, body, None, cx));
        self.output(match by {
            Carrier::Datagram => Output::Transmit { to, bytes, probe: None, swim: body.swim() },
            Carrier::NewSocket => Output::TransmitFromNewSocket { to, bytes },
            Carrier::Lifeline(lifeline) => Output::OpenLifeline { lifeline, to, bytes },
        });
    }

    /// Sends `body` over a member's validated path. If there is no path yet, queues the datagram
    /// and starts searching for one.
    pub(super) fn send_to(&mut self, to: &Id, body: &Body<'_>) {
        let Some(entry) = self.members.at(to.index) else { return };
        let path = entry.path();
        let bytes = self.run(|components, cx| components.security.seal(to.session, body, None, cx));
        match path {
            Some(to) => self.output(Output::Transmit { to, bytes, probe: None, swim: body.swim() }),
            // Don't queue pub/sub messages: the few queue slots are needed for membership traffic.
            // The message will arrive via another member or be retransmitted.
            None if carries_message(body) => {
                self.run(|components, cx| components.paths.search(to, cx));
            }
            None => self.run(|components, cx| components.paths.hold(to, bytes, cx)),
        }
    }

    /// Sends a failure detector message without waiting for path validation.
    ///
    /// If the member has no path, an advertised address is used instead. foca picks members at
    /// random, and validating a path to each would double a new cluster's traffic.
    pub(super) fn send_now(&mut self, to: &Id, body: &Body<'_>, transmission: Transmission) {
        let Some(entry) = self.members.get(to) else { return };
        let path = entry.path();
        let addr = match (path, transmission) {
            (None, Transmission::Reply(source)) => {
                entry.endpoints().all().find(|addr| addr.ip() == source.ip())
            }
            _ => self.local.address_of(entry),
        };
        let Some(addr) = addr else {
            // No advertised address is usable, as happens behind a NAT, so fall back to a path
            // search.
            return self.send_to(to, body);
        };
        if path.is_none() && !self.components.paths.allow_unvalidated(addr, self.now) {
            return;
        }
        let mut digest = None;
        let mut probe = None;
        match transmission {
            Transmission::WithDigest => {
                digest = Some(self.run(|_, cx| cx.cluster_digest().to_u64()))
            }
            Transmission::Watched(id) => probe = Some(id),
            Transmission::Plain | Transmission::Reply(_) => {}
        }
        let bytes =
            self.run(|components, cx| components.security.seal(to.session, body, digest, cx));
        self.output(Output::Transmit { to: addr, bytes, probe, swim: body.swim() });
        if digest.is_some() {
            self.run(|components, cx| components.paths.try_better(to, cx));
        }
    }

    /// Makes the latest MTU discovery result visible to all components.
    pub(super) const fn apply_mtu(&mut self) {
        self.local.mtu = self.components.mtu.mtu;
    }
}

fn carries_message(body: &Body<'_>) -> bool {
    let Body::Transfer(items) = body else { return false };
    items.iter().any(|item| matches!(item, Item::New(new) if new.id.kind == ContentKind::Message))
}
