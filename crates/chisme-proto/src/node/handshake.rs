//! Admits peers during the handshake, which `join` runs. See protocol.md, "Joining".

use std::net::SocketAddr;

use super::{Components, Node, Phase};
use crate::context::{Carrier, Context, Newcomer};
use crate::join::NextStep;
use crate::membership::Peer;
use crate::membership::readiness::Evidence;
use crate::types::Id;
use crate::wire::{Body, Hello, HelloAck, RefusalBody, Welcome};

impl Node {
    /// Dials `addrs` to sync with the node there. If `member` is given, the dial counts against
    /// that member's rate limit for unsolicited datagrams.
    pub(super) fn dial(&mut self, addrs: Vec<SocketAddr>, member: Option<Id>) {
        if let Some(member) = member
            && !self.components.security.unrequested.allow(member.index, self.now)
        {
            return;
        }
        if self.phase == Phase::Running {
            self.run(|components, cx| components.join.dial_member(addrs, cx));
        }
    }

    pub(super) fn handle_hello_ack(&mut self, peer: &Peer, ack: &HelloAck) {
        match self.run(|components, cx| components.join.handle_hello_ack(peer, ack, cx)) {
            None => {}
            Some(NextStep::Supersede(session)) => self.supersede_session(session),
            Some(NextStep::Prove) => {
                // Correct the advertised endpoint first because the Proof carries it.
                self.note_observed(ack.observed);
                self.local.detect_nat(ack.observed, &self.config);
                self.run(|components, cx| components.join.prove(peer, ack, cx));
            }
        }
    }

    /// Admits the newcomer and sends a Welcome, if its Proof passes all checks.
    pub(super) fn handle_proof(&mut self, newcomer: Newcomer) {
        let admitted = self.run(|components, cx| components.join.handle_proof(newcomer, cx));
        let Some(Newcomer { peer, proof }) = admitted else { return };
        self.note_observed(proof.to);
        let is_ready = self.local.readiness.not_ready().is_none();
        let rejection = self.local.readiness.rejection(self.now);
        let welcome = Body::Welcome(Welcome { nonce: proof.nonce, is_ready, rejection });
        self.send(peer.from, peer.session, &welcome, Carrier::Datagram);
        // Don't start a sync here. The newcomer starts a two-way sync when it gets the `Welcome`.
        self.admit_proven(&peer);
    }

    pub(super) fn handle_welcome(&mut self, peer: &Peer, welcome: &Welcome) {
        let Some(from) = self.components.join.proved_address(peer, welcome) else { return };
        let peer = &Peer { from, ..peer.clone() };
        // Admit the peer and start a sync to fetch its member list.
        if let Some(id) = self.admit_proven(peer) {
            if welcome.is_ready {
                self.update_readiness(Evidence::Accepted);
            } else if let Some(rejection) = welcome.rejection {
                self.update_readiness(Evidence::PeerRejected(rejection));
            }
            self.run(|components, cx| components.anti_entropy.compare(id, cx));
        }
        self.run(|components, cx| components.join.welcomed(peer, welcome.nonce, cx));
    }

    pub(super) fn handle_refusal(&mut self, peer: &Peer, refusal: &RefusalBody) {
        let is_key_revoked =
            self.run(|components, cx| components.join.handle_refusal(peer, refusal, cx));
        if is_key_revoked {
            self.run(|components, cx| components.security.own_key_revoked(cx));
        }
    }

    /// Admits a peer that has proved its address. If the peer is marked down, it is probed instead,
    /// so that it can show that it is alive.
    fn admit_proven(&mut self, peer: &Peer) -> Option<Id> {
        if let Some(entry) = self.members.in_session(peer.hash, peer.session) {
            self.set_path(entry.id(), peer.from);
        }
        let id = self.admit_sender(peer)?;
        self.set_endpoints(&id, peer.sender.endpoints);
        self.set_path(id, peer.from);
        self.member_answered(&id);
        // Forward updates directly to the peer for a while, in case it is new to the cluster. Both
        // sides of the handshake do this, because either of them may be the new node.
        self.components.broadcast.welcomed(id, self.now);
        Some(id)
    }
}

impl Components {
    pub(super) fn handle_hello(&mut self, peer: &Peer, hello: &Hello, cx: &mut Context<'_>) {
        if self.security.may_answer_hello(peer, hello, cx) {
            self.join.handle_hello(peer, hello, cx);
        }
    }
}
