//! The calling side of the handshake: sends Hello and Proof with retries, and handles the answers.
//!
//! protocol.md shows the handshake under "Joining".

use std::net::SocketAddr;
use std::time::Duration;

use rand::RngExt;

use super::name_conflicts::is_later_duplicate;
use super::{Join, refusals};
use crate::context::{Action, Carrier, Context, Timer};
use crate::membership::Peer;
use crate::types::is_usable;
use crate::wire::{
    Body, Challenge, Hello, HelloAck, Nonce, Proof, RefusalBody, RefusedStep, Welcome,
};
use crate::{
    ContactResult, Detector, Instant, NodeName, Output, Refusal, RequestId, SeedPort, Session,
};

/// The timeout after each Hello. The attempt fails when the last timeout expires.
const HELLO_WAITS_MS: [u64; 5] = [200, 300, 500, 1000, 1000];
/// Hello timeouts for seeds. These are longer, because an overloaded seed may take seconds to
/// answer and each retry adds to its load.
const SEED_WAITS_MS: [u64; 6] = [200, 300, 500, 1000, 2000, 4000];
/// The number of unanswered `Hello`s after which a seed is also probed over TCP, to find out
/// whether a node is running there.
const HELLOS_BEFORE_SEED_PROBE: usize = 3;
/// Hello timeouts for reconnects. Two tries are enough because the member is redialled regularly.
const RECONNECT_WAITS_MS: [u64; 2] = [200, 300];
/// The timeout after each Proof. The last is longer, because the peer may first have to probe the
/// previous holder of this node's name.
const PROOF_WAITS_MS: [u64; 5] = [200, 300, 500, 1000, 3000];
/// How many times to redial a seed from a new source port when the dial loops back to this node.
/// The seed may be a virtual address that routes different source ports to different nodes.
///
/// [`MAX_NEW_PORT_RETRIES_IF_KNOWN`] applies instead when the dial reaches a known member.
const MAX_NEW_PORT_RETRIES: u8 = 8;
const MAX_NEW_PORT_RETRIES_IF_KNOWN: u8 = 2;
/// The maximum number of concurrent dials to seeds and missing members. The dials to a seed's next
/// ports have the same limit of their own, because eight seeds with closed ports would use it up.
pub(super) const MAX_BACKGROUND_ATTEMPTS: usize = 128;

/// An outgoing handshake with one address.
#[derive(Debug)]
pub(super) struct Attempt {
    /// The destination address: initially the dialled address, then the source of the HelloAck.
    pub(super) addr: SocketAddr,
    pub(super) wanted_name: Option<NodeName>,
    pub(super) dial_reason: DialReason,
    pub(super) stage: Stage,
    pub(super) tries: usize,
    /// When the first datagram of this stage was sent.
    started: Instant,
    /// The number of times that the address was redialled from a new source port.
    new_port_retries: u8,
    /// What the TCP probe has found, if the address was probed.
    pub(super) port: Option<SeedPort>,
}

/// The reason for a dial.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum DialReason {
    Connect(RequestId),
    Seed,
    /// Reconnecting to a known node, usually a member that is down or recently left.
    Reconnect,
    /// Trying the next few ports after finding a seed's default port closed.
    NextPort,
}

/// The handshake stage, named after the datagram being retransmitted.
#[derive(Debug)]
pub(super) enum Stage {
    Hello,
    /// Waiting for a Welcome. `was_up` records whether the peer was already a member.
    Proof {
        peer: Box<Peer>,
        challenge: Challenge,
        was_up: bool,
    },
}

/// What to do after receiving a HelloAck.
#[derive(Debug)]
pub(crate) enum NextStep {
    /// Continue the handshake by calling [`Join::prove`].
    Prove,
    /// The peer knows of a newer session under this node's name, but that session has ended. Start
    /// a higher session and dial again.
    Supersede(Session),
}

impl Join {
    /// Starts an attempt and sends its first Hello.
    pub(super) fn dial(
        &mut self,
        addr: SocketAddr,
        wanted_name: Option<NodeName>,
        dial_reason: DialReason,
        cx: &mut Context<'_>,
    ) -> Nonce {
        let nonce = Nonce(cx.rng.random());
        let attempt = Attempt {
            addr,
            wanted_name,
            dial_reason,
            stage: Stage::Hello,
            tries: 0,
            started: cx.now,
            new_port_retries: 0,
            port: None,
        };
        self.attempts.insert(nonce, attempt);
        self.attempt_due(nonce, cx);
        nonce
    }

    /// Dials a seed or missing member. Returns `false` if the dial was skipped, for example because
    /// the address is already being dialled or too many dials are in progress.
    pub(super) fn dial_in_background(
        &mut self,
        addr: SocketAddr,
        wanted_name: Option<NodeName>,
        dial_reason: DialReason,
        cx: &mut Context<'_>,
    ) -> bool {
        if !is_usable(addr) || !cx.allows(addr) || self.has_lost_name() {
            return false;
        }
        if self.is_dialling(addr) {
            return false;
        }
        let others = match dial_reason {
            DialReason::NextPort => self.dials_for(DialReason::NextPort),
            _ => self.dials_to_seeds_and_members(),
        };
        if others >= MAX_BACKGROUND_ATTEMPTS {
            return false;
        }
        self.dial(addr, wanted_name, dial_reason, cx);
        true
    }

    pub(super) fn is_dialling(&self, addr: SocketAddr) -> bool {
        self.attempts.values().any(|attempt| attempt.addr == addr)
    }

    /// Returns the number of dials that count towards [`MAX_BACKGROUND_ATTEMPTS`].
    pub(super) fn dials_to_seeds_and_members(&self) -> usize {
        self.dials_for(DialReason::Seed) + self.dials_for(DialReason::Reconnect)
    }

    fn dials_for(&self, reason: DialReason) -> usize {
        self.attempts.values().filter(|attempt| attempt.dial_reason == reason).count()
    }

    /// Starts a handshake with a member at each of `addrs`, in order to sync with it.
    pub(crate) fn dial_member(&mut self, addrs: Vec<SocketAddr>, cx: &mut Context<'_>) {
        for (&nonce, attempt) in &self.attempts {
            // The member may be a seed that is being dialled, with its next retry seconds away.
            let is_seed = attempt.dial_reason == DialReason::Seed;
            if is_seed && matches!(attempt.stage, Stage::Hello) && addrs.contains(&attempt.addr) {
                attempt.send(nonce, cx);
            }
        }
        for addr in addrs {
            if !cx.local.endpoints.contains(addr) {
                self.dial_in_background(addr, None, DialReason::Reconnect, cx);
            }
        }
    }

    /// Restarts an attempt's current stage with a fresh retry count.
    fn restart_attempt(&mut self, nonce: Nonce, cx: &mut Context<'_>) {
        let Some(attempt) = self.attempts.get_mut(&nonce) else { return };
        attempt.tries = 0;
        self.attempt_due(nonce, cx);
    }

    /// Restarts every handshake from the Hello, after this node's session has changed.
    pub(crate) fn restart(&mut self, cx: &mut Context<'_>) {
        for attempt in self.attempts.values_mut() {
            attempt.stage = Stage::Hello;
        }
        let all: Vec<Nonce> = self.attempts.keys().copied().collect();
        for nonce in all {
            self.restart_attempt(nonce, cx);
        }
    }

    /// Sends an attempt's next datagram, or fails the attempt if it has run out of retries.
    pub(crate) fn attempt_due(&mut self, nonce: Nonce, cx: &mut Context<'_>) {
        let Some(attempt) = self.attempts.get_mut(&nonce) else { return };
        let waits: &[u64] = match (&attempt.stage, attempt.dial_reason) {
            (Stage::Proof { .. }, _) => &PROOF_WAITS_MS,
            (Stage::Hello, DialReason::Connect(_)) => &HELLO_WAITS_MS,
            (Stage::Hello, DialReason::Seed) => &SEED_WAITS_MS,
            (Stage::Hello, DialReason::Reconnect | DialReason::NextPort) => &RECONNECT_WAITS_MS,
        };
        let Some(&wait) = waits.get(attempt.tries) else {
            let result = attempt.result_of_timeout();
            return self.end_attempt(nonce, result, cx);
        };
        attempt.tries += 1;
        if attempt.tries == 1 {
            attempt.started = cx.now;
        }
        let mut due = cx.now + Duration::from_millis(wait);
        if attempt.tries == waits.len() {
            // Make the final timeout long enough for a distant member to answer. Wait at least as
            // long as with the default settings, so that a node whose `down_after` is too short for
            // its network can still join and warn about the latency.
            let default = Detector::default().max_round_trip();
            due = due.max(attempt.started + cx.config.detector.max_round_trip().max(default));
        }
        cx.timers.set(Timer::Dial(nonce), due);
        attempt.send(nonce, cx);
        let is_seed = matches!(attempt.dial_reason, DialReason::Seed | DialReason::Connect(_));
        // Probe the seed again on the last try, in case it has started or become ready since the
        // first probe.
        let is_probe_due =
            attempt.tries == HELLOS_BEFORE_SEED_PROBE || attempt.tries == waits.len();
        if is_seed && is_probe_due && matches!(attempt.stage, Stage::Hello) {
            cx.output(Output::ProbeSeed(attempt.addr));
        }
    }

    /// Handles the reply to a Hello. protocol.md lists the cases under "Joining".
    pub(crate) fn handle_hello_ack(
        &mut self,
        peer: &Peer,
        ack: &HelloAck,
        cx: &mut Context<'_>,
    ) -> Option<NextStep> {
        let attempt = self.attempts.get(&ack.nonce)?;
        if !matches!(attempt.stage, Stage::Hello) {
            return None;
        }
        let addr = attempt.addr;
        let dial_reason = attempt.dial_reason;
        let wanted_name = attempt.wanted_name.clone();
        let new_port_retries = attempt.new_port_retries;
        let is_own = peer.session == cx.local.session && peer.hash == cx.local.hash;
        let is_known = is_own || cx.sender(peer).is_some();

        if is_own {
            self.seeds.own_addresses.allow(addr, cx.now);
        }
        let max_retries = if is_own { MAX_NEW_PORT_RETRIES } else { MAX_NEW_PORT_RETRIES_IF_KNOWN };
        if dial_reason == DialReason::Seed && is_known && new_port_retries < max_retries {
            // The seed may be a virtual address, where a new source port can reach a different
            // node.
            self.retry_from_new_port(ack.nonce, cx);
            return None;
        }
        if !is_own && matches!(dial_reason, DialReason::Seed | DialReason::Connect(_)) {
            cx.output(Output::Answered(addr));
        }
        if is_own {
            self.end_attempt(ack.nonce, ContactResult::Ourselves, cx);
            return None;
        }
        let name = peer.sender.name.clone();
        if let Some(wanted_name) = wanted_name
            && wanted_name != name
        {
            self.dial_sibling(peer, ack, dial_reason, &wanted_name, cx);
            self.end_attempt(ack.nonce, ContactResult::OtherNode(name), cx);
            return None;
        }
        if is_later_duplicate(peer, cx) {
            self.end_attempt(ack.nonce, ContactResult::OtherNode(name), cx);
            return None;
        }
        if let Some(known) = ack.known_session
            && known > cx.local.session
        {
            return Some(NextStep::Supersede(known));
        }
        if new_port_retries == 0 {
            return Some(NextStep::Prove);
        }
        if is_known {
            self.end_attempt(ack.nonce, ContactResult::AlreadyKnown(name), cx);
            return None;
        }
        // The retry found a new node behind the virtual address. Dial it directly at its advertised
        // addresses.
        self.end_attempt(ack.nonce, ContactResult::OtherNode(name), cx);
        for addr in cx.local.candidates(&peer.sender.endpoints) {
            self.dial_in_background(addr, None, DialReason::Seed, cx);
        }
        None
    }

    /// Redials a seed from a new source port.
    fn retry_from_new_port(&mut self, nonce: Nonce, cx: &mut Context<'_>) {
        if let Some(attempt) = self.attempts.get_mut(&nonce) {
            attempt.new_port_retries += 1;
        }
        if !self.seeds.may_be_virtual {
            self.seeds.may_be_virtual = true;
            self.schedule_seeds(cx);
        }
        self.restart_attempt(nonce, cx);
    }

    /// Responds to a HelloAck with a Proof, or with a refusal if the peer is incompatible.
    pub(crate) fn prove(&mut self, peer: &Peer, ack: &HelloAck, cx: &mut Context<'_>) {
        if let Some(reason) = refusals::incompatibility(peer, ack.versions, cx) {
            let refusal = refusals::to_wire(&reason, RefusedStep::HelloAck(ack.challenge), cx);
            cx.send(peer.from, peer.session, Body::Refused(refusal));
            refusals::report_refusal_sent(peer.from, reason.clone(), cx);
            return self.end_attempt(ack.nonce, ContactResult::Refused(reason), cx);
        }
        if !self.may_prove(peer, cx) {
            // This dial says nothing about a refusal.
            return self.close_attempt(ack.nonce, ContactResult::NoAnswer, cx);
        }
        let was_up = cx.sender(peer).is_some();
        if let Some(attempt) = self.attempts.get_mut(&ack.nonce) {
            attempt.addr = peer.from;
            let peer = Box::new(peer.clone());
            attempt.stage = Stage::Proof { peer, challenge: ack.challenge, was_up };
        }
        self.restart_attempt(ack.nonce, cx);
    }

    /// Returns the address that the Proof was sent to, if `welcome` answers a pending Proof. The
    /// Welcome shows that this address works, even if the Welcome came from a different one.
    pub(crate) fn proved_address(&self, peer: &Peer, welcome: &Welcome) -> Option<SocketAddr> {
        let attempt = self.attempts.get(&welcome.nonce)?;
        match &attempt.stage {
            Stage::Proof { peer: dialled, .. } if dialled.session == peer.session => {
                Some(attempt.addr)
            }
            _ => None,
        }
    }

    /// Completes an attempt after the peer has admitted this node.
    pub(crate) fn welcomed(&mut self, peer: &Peer, nonce: Nonce, cx: &mut Context<'_>) {
        let name = peer.sender.name.clone();
        let stage = self.attempts.get(&nonce).map(|attempt| &attempt.stage);
        let result = match stage {
            Some(Stage::Proof { was_up: true, .. }) => ContactResult::AlreadyKnown(name),
            _ => ContactResult::Joined(name),
        };
        self.end_attempt(nonce, result, cx);
    }

    /// Handles a refusal of an outgoing or incoming handshake. Returns whether this node was
    /// refused because its key is revoked.
    pub(crate) fn handle_refusal(
        &mut self,
        peer: &Peer,
        body: &RefusalBody,
        cx: &mut Context<'_>,
    ) -> bool {
        let reason = refusals::from_wire(body, peer, cx);
        let nonce = match body.step {
            RefusedStep::Dial(nonce) => nonce,
            RefusedStep::HelloAck(challenge) => {
                if self.secret.verify(&challenge, peer, cx.now) {
                    refusals::report_refusal_received(peer.from, reason, cx);
                }
                return false;
            }
        };
        let Some(attempt) = self.attempts.get(&nonce) else { return false };
        let is_key_revoked = matches!(reason, Refusal::RevokedKey { .. });
        let is_answer = match &attempt.stage {
            // The only valid reason to refuse a `Hello` is a revoked key.
            Stage::Hello => is_key_revoked,
            Stage::Proof { peer: dialled, .. } => dialled.session == peer.session,
        };
        if !is_answer {
            return false;
        }
        if let Refusal::NameConflict { holder, .. } = reason {
            let claimant = cx.local.endpoints.of_family(holder).unwrap_or(peer.from);
            self.conflicts.report(cx.local.name.clone(), holder, claimant, cx);
        }
        refusals::report_refusal_received(peer.from, reason.clone(), cx);
        self.end_attempt(nonce, ContactResult::Refused(reason), cx);
        is_key_revoked
    }

    fn end_attempt(&mut self, nonce: Nonce, result: ContactResult, cx: &mut Context<'_>) {
        let Some(attempt) = self.attempts.get(&nonce) else { return };
        self.track_refusal(attempt.addr, &result, cx);
        self.close_attempt(nonce, result, cx);
    }

    /// Removes an attempt, and passes its result to whatever has started it.
    fn close_attempt(&mut self, nonce: Nonce, result: ContactResult, cx: &mut Context<'_>) {
        let Some(attempt) = self.attempts.remove(&nonce) else { return };
        cx.timers.clear(Timer::Dial(nonce));
        match attempt.dial_reason {
            DialReason::Seed => self.seeds.dial_ended(attempt.addr, result, cx),
            DialReason::Reconnect | DialReason::NextPort => {}
            DialReason::Connect(id) => self.request_attempt_ended(id, nonce, &attempt, result, cx),
        }
    }
}

impl Attempt {
    const fn result_of_timeout(&self) -> ContactResult {
        match (&self.stage, self.port, self.dial_reason) {
            (Stage::Hello, Some(port), _) => ContactResult::unanswered(port),
            // A `connect` request ends before its probe times out.
            (Stage::Hello, None, DialReason::Connect(_)) => ContactResult::NoGreeting,
            _ => ContactResult::NoAnswer,
        }
    }

    fn send(&self, nonce: Nonce, cx: &mut Context<'_>) {
        let to = self.addr;
        let versions = cx.config.versions;
        let hello = match &self.stage {
            Stage::Hello => Hello {
                versions,
                nonce,
                to,
                wanted_name: self.wanted_name.clone(),
                sent_at: cx.local.clock.unix_millis(cx.now),
            },
            Stage::Proof { peer, challenge, .. } => {
                let proof = Proof { nonce, challenge: *challenge, versions, to };
                return cx.send(to, peer.session, Body::Proof(proof));
            }
        };
        if self.new_port_retries > 0 {
            return send_from_new_socket(to, hello, cx);
        }
        // A NAT or load balancer may have pinned the usual source port to a dead backend, so one
        // retry is also sent from a new port.
        let may_be_elsewhere = match self.dial_reason {
            DialReason::Reconnect => self.tries == 2,
            DialReason::Seed => self.tries == 5,
            DialReason::Connect(_) | DialReason::NextPort => false,
        };
        if may_be_elsewhere {
            // Use a throwaway nonce, since this Hello only prompts the receiver to dial back.
            let nonce = Nonce(cx.rng.random());
            send_from_new_socket(to, Hello { nonce, ..hello.clone() }, cx);
        }
        cx.send(to, Session::NONE, Body::Hello(hello));
    }
}

fn send_from_new_socket(to: SocketAddr, hello: Hello, cx: &mut Context<'_>) {
    let body = Body::Hello(hello);
    cx.act(Action::Send { to, session: Session::NONE, body, by: Carrier::NewSocket });
}
