//! What leaves the node: datagrams, and events for the embedder.

use std::net::SocketAddr;

use super::Node;
use crate::context::{Carrier, FirstPing};
use crate::types::Id;
use crate::wire::{Body, MessageBody};
use crate::{Event, Output, ProbeId, Session};

/// The limit of datagrams that wait for the driver. Others are dropped and counted.
pub const MAX_OUTPUTS: usize = 16_384;

impl Node {
    pub(super) fn output(&mut self, output: Output) {
        if matches!(output, Output::Transmit { .. }) && self.outputs.len() >= MAX_OUTPUTS {
            self.counters.outputs_dropped += 1;
            return;
        }
        if matches!(output, Output::Event(Event::Suspect(_))) {
            self.counters.suspicions += 1;
        }
        self.outputs.push_back(output);
    }

    pub(super) fn publish(&mut self, events: impl IntoIterator<Item = Event>) {
        for event in events {
            self.output(Output::Event(event));
        }
    }

    /// Sends a body to a process.
    pub(super) fn send(&mut self, to: SocketAddr, session: Session, body: &Body<'_>, by: Carrier) {
        let bytes = self.run(|components, cx| components.security.seal(session, body, None, cx));
        self.output(match by {
            Carrier::Datagram => Output::Transmit { to, bytes, probe: None },
            Carrier::NewSocket => Output::TransmitFromNewSocket { to, bytes },
            Carrier::Lifeline(lifeline) => Output::OpenLifeline { lifeline, to, bytes },
        });
    }

    /// Sends a body to a member on its path, with a digest of what this node knows. If the path is unknown, the datagram
    /// waits for it. `probe` identifies the datagram, if the host of the member may refuse it.
    pub(super) fn send_to(
        &mut self,
        to: &Id,
        body: &Body<'_>,
        digest: Option<u64>,
        probe: Option<ProbeId>,
    ) {
        let Some(entry) = self.members.at(to.index) else { return };
        let path = entry.path();
        let bytes =
            self.run(|components, cx| components.security.seal(to.session, body, digest, cx));
        match path {
            Some(to) => self.output(Output::Transmit { to, bytes, probe }),
            // Its place is for membership. The message comes on another way, or is repeated.
            None if matches!(
                body,
                Body::Message(MessageBody::New(_) | MessageBody::Repeated(_))
            ) =>
            {
                self.run(|components, cx| components.paths.search(to, cx));
            }
            None => self.run(|components, cx| components.paths.hold(to, bytes, cx)),
        }
    }

    /// Applies the MTU if it has changed. foca must restart to write packets of another length.
    pub(super) fn apply_mtu(&mut self) {
        let longest = self.components.mtu.mtu;
        if longest != self.local.mtu {
            self.local.mtu = longest;
            self.run(|components, cx| components.swim.restart(cx));
        }
    }

    /// Starts a probe. If the path of the member is unknown, the Echos that search it are the probe.
    pub(super) fn send_first_ping(&mut self, ping: &FirstPing) {
        let to = ping.to;
        self.counters.probes_sent += 1;
        if self.members.at(to.index).is_some_and(|entry| entry.path().is_none()) {
            self.run(|components, cx| components.paths.search(&to, cx));
        } else {
            let digest = self.run(|_, cx| cx.cluster_digest().to_u64());
            let body = Body::Swim(ping.packet.as_slice().into());
            self.send_to(&to, &body, Some(digest), None);
            self.run(|components, cx| components.paths.try_better(&to, cx));
        }
        self.run(|components, cx| components.verifier.probe_started(ping, cx));
    }
}
