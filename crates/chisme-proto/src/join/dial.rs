//! The calling side of the handshake: sends Hello and Proof with retries, and handles the answers.
//!
//! protocol.md shows the handshake under "Joining".

use std::net::SocketAddr;
use std::time::Duration;

use rand::RngExt;

use super::findings::is_searching;
use super::{Join, refusals};
use crate::context::{Action, Carrier, Context, Timer};
use crate::membership::Peer;
use crate::types::is_usable;
use crate::wire::{Body, Challenge, Hello, HelloAck, Nonce, Proof, RefusalBody, Welcome};
use crate::{ContactResult, Detector, Instant, NodeName, Output, Refusal, RequestId, Session};

/// The waits after each Hello. Then it is given up.
const HELLO_WAITS_MS: [u64; 5] = [200, 300, 500, 1000, 1000];
/// The same for a seed. If its host is overloaded, it may need seconds to answer, and each further Hello makes it slower.
const SEED_WAITS_MS: [u64; 6] = [200, 300, 500, 1000, 2000, 4000];
/// With this Hello, a searching node also probes the seed by TCP, to learn whether a node runs
/// there.
const HELLOS_BEFORE_SEED_PROBE: usize = 3;
/// The waits for a member that is missing. The node dials it again soon enough.
const RECONNECT_WAITS_MS: [u64; 2] = [200, 300];
/// The waits after each Proof. The last is longer, because the other side may first have to ask an old holder of
/// this node's name.
const PROOF_WAITS_MS: [u64; 5] = [200, 300, 500, 1000, 3000];
/// How often a seed is asked again from a new port, if it leads back to this node or to a known member. It may be a virtual
/// address in front of several nodes.
const MAX_NEW_PORT_RETRIES: u8 = 8;
const MAX_NEW_PORT_RETRIES_IF_KNOWN: u8 = 2;
/// The limit of addresses that are dialled side by side for seeds and missing members.
pub(super) const MAX_BACKGROUND_ATTEMPTS: usize = 128;

/// One address being dialled.
#[derive(Debug)]
pub(super) struct Attempt {
    /// Where the next datagram goes: the dialled address, and after a HelloAck the one from which that came.
    pub(super) addr: SocketAddr,
    pub(super) wanted_name: Option<NodeName>,
    pub(super) dial_reason: DialReason,
    pub(super) stage: Stage,
    pub(super) tries: usize,
    /// When the first datagram of this stage was sent.
    started: Instant,
    /// How often the address was asked again from a new port.
    new_port_retries: u8,
}

/// The reason for a dial.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum DialReason {
    Connect(RequestId),
    Seed,
    /// A member that is down, or has left a short time ago.
    Reconnect,
    /// A port after that of a seed, whose own port is closed.
    NextPort,
}

/// The datagram that is sent until it is answered.
#[derive(Debug)]
pub(super) enum Stage {
    Hello,
    /// `was_up` says whether the peer was a member before.
    Proof {
        peer: Box<Peer>,
        challenge: Challenge,
        was_up: bool,
    },
}

/// What this node does after the answer to a Hello.
#[derive(Debug)]
pub(crate) enum NextStep {
    /// It asks the peer to let it in: [`Join::prove`].
    Prove,
    /// A newer session of its name is over. It takes a session above that one, and dials again.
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
        };
        self.attempts.insert(nonce, attempt);
        self.attempt_due(nonce, cx);
        nonce
    }

    /// Dials an address for seeds or missing members, unless that is under way or there are too many. Returns whether it does.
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
        let mut others = 0;
        for other in self.attempts.values() {
            if other.addr == addr {
                return false;
            }
            if !matches!(other.dial_reason, DialReason::Connect(_)) {
                others += 1;
            }
        }
        if others >= MAX_BACKGROUND_ATTEMPTS {
            return false;
        }
        self.dial(addr, wanted_name, dial_reason, cx);
        true
    }

    /// Dials a member, to compare views.
    pub(crate) fn dial_member(&mut self, addrs: Vec<SocketAddr>, cx: &mut Context<'_>) {
        for addr in addrs {
            if !cx.local.endpoints.contains(addr) {
                self.dial_in_background(addr, None, DialReason::Reconnect, cx);
            }
        }
    }

    /// Starts the present stage of an attempt from its first try.
    fn restart_attempt(&mut self, nonce: Nonce, cx: &mut Context<'_>) {
        let Some(attempt) = self.attempts.get_mut(&nonce) else { return };
        attempt.tries = 0;
        self.attempt_due(nonce, cx);
    }

    /// Dials all addresses again, because this node has another session.
    pub(crate) fn restart(&mut self, cx: &mut Context<'_>) {
        for attempt in self.attempts.values_mut() {
            attempt.stage = Stage::Hello;
        }
        let all: Vec<Nonce> = self.attempts.keys().copied().collect();
        for nonce in all {
            self.restart_attempt(nonce, cx);
        }
    }

    /// Asks an address again, or gives it up.
    pub(crate) fn attempt_due(&mut self, nonce: Nonce, cx: &mut Context<'_>) {
        let Some(attempt) = self.attempts.get_mut(&nonce) else { return };
        let waits: &[u64] = match (&attempt.stage, attempt.dial_reason) {
            (Stage::Proof { .. }, _) => &PROOF_WAITS_MS,
            (Stage::Hello, DialReason::Connect(_)) => &HELLO_WAITS_MS,
            (Stage::Hello, DialReason::Seed) => &SEED_WAITS_MS,
            (Stage::Hello, DialReason::Reconnect | DialReason::NextPort) => &RECONNECT_WAITS_MS,
        };
        let Some(&wait) = waits.get(attempt.tries) else {
            return self.end_attempt(nonce, ContactResult::NoAnswer, cx);
        };
        attempt.tries += 1;
        if attempt.tries == 1 {
            attempt.started = cx.now;
        }
        let mut due = cx.now + Duration::from_millis(wait);
        if attempt.tries == waits.len() {
            // Outlast the round trip of a distant member. With a short `down_after`, the probes
            // after the handshake still lead to the latency warning.
            let default = Detector::default().max_round_trip();
            due = due.max(attempt.started + cx.config.detector.max_round_trip().max(default));
        }
        cx.timers.set(Timer::Dial(nonce), due);
        attempt.send(nonce, cx);
        let is_silent_seed =
            attempt.dial_reason == DialReason::Seed && matches!(attempt.stage, Stage::Hello);
        // A node may have started there, or become ready, since the first probe.
        let is_last_chance = cx.config.require_seeds && attempt.tries == waits.len();
        let is_probe_due = attempt.tries == HELLOS_BEFORE_SEED_PROBE || is_last_chance;
        if is_silent_seed && is_probe_due && is_searching(cx) {
            cx.output(Output::ProbeSeed(attempt.addr));
        }
    }

    /// A peer has answered a Hello of this node. protocol.md lists the cases under "Joining".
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
            // Behind a virtual address, another flow may lead to a node that this one does not know.
            self.retry_from_new_port(ack.nonce, cx);
            return None;
        }
        if matches!(dial_reason, DialReason::Seed | DialReason::Connect(_)) {
            cx.output(Output::Answered { addr, is_own });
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
            self.end_attempt(ack.nonce, ContactResult::SomebodyElse(name), cx);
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
        // Another node behind the same virtual address. This one dials it where it is itself.
        self.end_attempt(ack.nonce, ContactResult::SomebodyElse(name), cx);
        for addr in cx.local.candidates(&peer.sender.endpoints) {
            self.dial_in_background(addr, None, DialReason::Seed, cx);
        }
        None
    }

    /// Asks a seed again from a new port.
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

    /// Asks a peer that has answered a Hello to let this node in. If the two cannot be members of one cluster, refuses it.
    pub(crate) fn prove(&mut self, peer: &Peer, ack: &HelloAck, cx: &mut Context<'_>) {
        if let Some(reason) = refusals::incompatibility(peer, ack.versions, cx) {
            let refusal = refusals::to_wire(&reason, ack.nonce, ack.challenge, cx);
            cx.send(peer.from, peer.session, Body::Refused(refusal));
            self.was_refused = true;
            refusals::report_refusal_sent(peer.from, reason.clone(), cx);
            return self.end_attempt(ack.nonce, ContactResult::Refused(reason), cx);
        }
        let was_up = cx.sender(peer).is_some();
        if let Some(attempt) = self.attempts.get_mut(&ack.nonce) {
            attempt.addr = peer.from;
            let peer = Box::new(peer.clone());
            attempt.stage = Stage::Proof { peer, challenge: ack.challenge, was_up };
        }
        self.restart_attempt(ack.nonce, cx);
    }

    /// If a Welcome answers a Proof of this node, returns the address to which the Proof went. The peer is proved to be
    /// there, wherever the Welcome comes from.
    pub(crate) fn proved_address(&self, peer: &Peer, welcome: &Welcome) -> Option<SocketAddr> {
        let attempt = self.attempts.get(&welcome.nonce)?;
        match &attempt.stage {
            Stage::Proof { peer: dialled, .. } if dialled.session == peer.session => {
                Some(attempt.addr)
            }
            _ => None,
        }
    }

    /// The peer has let this node in.
    pub(crate) fn welcomed(&mut self, peer: &Peer, nonce: Nonce, cx: &mut Context<'_>) {
        let name = peer.sender.name.clone();
        let stage = self.attempts.get(&nonce).map(|attempt| &attempt.stage);
        let result = match stage {
            Some(Stage::Proof { was_up: true, .. }) => ContactResult::AlreadyKnown(name),
            _ => ContactResult::Joined(name),
        };
        self.end_attempt(nonce, result, cx);
    }

    /// The peer that this node asked, or a newcomer that asked this node, refuses. Returns whether the reason is that the key
    /// of this node was revoked.
    pub(crate) fn handle_refusal(
        &mut self,
        peer: &Peer,
        body: &RefusalBody,
        cx: &mut Context<'_>,
    ) -> bool {
        let reason = refusals::from_wire(body, peer, cx);
        if self.secret.holds(&body.challenge, peer, cx.now) {
            refusals::report_refusal_received(peer.from, reason, cx);
            return false;
        }
        let Some(attempt) = self.attempts.get(&body.nonce) else { return false };
        let is_key_revoked = matches!(reason, Refusal::RevokedKey { .. });
        let is_answer = match &attempt.stage {
            // A node with a revoked key gets no HelloAck.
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
        self.was_refused = true;
        refusals::report_refusal_received(peer.from, reason.clone(), cx);
        self.end_attempt(body.nonce, ContactResult::Refused(reason), cx);
        is_key_revoked
    }

    fn end_attempt(&mut self, nonce: Nonce, result: ContactResult, cx: &mut Context<'_>) {
        let Some(attempt) = self.attempts.remove(&nonce) else { return };
        cx.timers.clear(Timer::Dial(nonce));
        match attempt.dial_reason {
            DialReason::Seed => self.seeds.dial_ended(attempt.addr, &result, cx),
            DialReason::Reconnect | DialReason::NextPort => {}
            DialReason::Connect(id) => self.request_attempt_ended(id, nonce, &attempt, result, cx),
        }
    }
}

impl Attempt {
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
        // A NAT or a balancer remembers where the flow from the usual port leads. There may be nobody any more.
        let may_be_elsewhere = match self.dial_reason {
            DialReason::Reconnect => self.tries == 2,
            DialReason::Seed => self.tries == 5,
            DialReason::Connect(_) | DialReason::NextPort => false,
        };
        if may_be_elsewhere {
            // The node that gets this dials this one. The answer does not count.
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
