//! Routes failure detector datagrams and probe timers to foca and the verifier.

use std::net::SocketAddr;

use super::{Components, Node};
use crate::context::{Context, Transmission};
use crate::detector::schedule::Turn;
use crate::detector::swim::{Contents, ProbeCycle, Swim};
use crate::detector::verifier::{Answer, Route};
use crate::join::reconnect;
use crate::membership::{Entry, Peer};
use crate::types::{Id, LAST_INCARNATION, ShortId, Status};
use crate::wire::{Body, DetectorMessage, Probe, ProbeAck, Relay};
use crate::{MemberState, ProbeId, Rejection};

/// Where a message came from, which determines the route for its reply.
#[derive(Clone, Copy, Debug)]
struct Origin {
    /// The message's original sender.
    author: ShortId,
    route: Route,
    /// The last hop: either the author or a relay.
    sender: Id,
    source: SocketAddr,
}

impl Node {
    /// Ends the current probe period and starts the next.
    pub(super) fn begin_probe_period(&mut self) {
        let Some(ProbeCycle { failed, ping }) = self.run(Components::begin_probe_period) else {
            return;
        };
        if let Some((id, incarnation)) = failed {
            let suspect = Status::new(MemberState::Suspect, incarnation);
            self.apply(id, suspect);
            // Ignore the failure if the member's status has moved on since the Ping, for example to
            // a higher incarnation.
            if self.members.get(&id).is_some_and(|member| member.status == suspect) {
                self.run(|components, cx| components.verifier.ping_failed(id, cx));
            }
        }
        self.run(|components, cx| {
            if let Some(ping) = &ping {
                let timeout = components.verifier.probe_timeout(&ping.to, &cx.config.detector);
                Swim::ping_sent(timeout, cx);
            }
            components.verifier.start_ping(ping, cx);
        });
    }

    /// Handles a foca packet received directly from its author.
    pub(super) fn handle_swim(&mut self, peer: &Peer, packet: &[u8]) -> Result<(), Rejection> {
        let contents = Contents::read(packet).map_err(|_| Rejection::Malformed)?;
        self.handle_statuses_about_self(&contents);
        let Some(sender) = self.admit_sender(peer) else { return Ok(()) };
        self.note_source(peer);
        self.hand_to_foca(packet, &contents, Origin::direct(peer, sender));
        Ok(())
    }

    /// Handles a direct probe.
    ///
    /// The sender's source address is recorded only for a probe's first transmission, which is
    /// recognised by its digest. Retransmissions may come from a temporary socket that does not
    /// read replies.
    pub(super) fn handle_probe(&mut self, peer: &Peer, probe: Probe, digest: Option<u64>) {
        let Some(sender) = self.admit_sender_in_any_state(peer) else { return };
        if digest.is_some() {
            self.note_source(peer);
        }
        self.answer_probe(probe, Origin::direct(peer, sender));
    }

    /// Handles a probe ack received directly from its author.
    pub(super) fn handle_probe_ack(&mut self, peer: &Peer, ack: ProbeAck) {
        // Process the ack before admitting the sender. Admission applies the sender's incarnation,
        // which would end the verification before the verifier saw the ack.
        let Some(sender) = self.members.in_session(peer.hash, peer.session) else { return };
        let origin = Origin::direct(peer, sender.id());
        self.accept_probe_ack(ack, origin);
        self.admit_sender_in_any_state(peer);
        self.note_source(peer);
    }

    /// Handles a relayed message, either as the relay or as the final recipient.
    pub(super) fn handle_relay(&mut self, peer: &Peer, relay: Relay) -> Result<(), Rejection> {
        let Some(sender) = self.admit_sender_in_any_state(peer) else { return Ok(()) };
        self.note_source(peer);
        let (author, message) = match relay {
            Relay::To(target, message) => {
                self.run(|components, cx| components.forward(message, sender, target, cx));
                return Ok(());
            }
            Relay::ToSuspect(target, probe) => {
                self.run(|components, cx| components.forward_to_suspect(probe, sender, target, cx));
                return Ok(());
            }
            Relay::From(author, message) => (author, message),
            Relay::HostAnswered(member, token) => {
                if let Some(member) = self.members.by_short_id(member) {
                    self.host_answered(
                        ProbeId::own(member.id().index, token),
                        Route::Relay(sender),
                    );
                }
                return Ok(());
            }
        };
        let origin = Origin { author, route: Route::Relay(sender), sender, source: peer.from };
        match message {
            DetectorMessage::Swim(packet) => {
                let contents = Contents::read(&packet).map_err(|_| Rejection::Malformed)?;
                self.handle_statuses_about_self(&contents);
                self.hand_to_foca(&packet, &contents, origin);
            }
            DetectorMessage::Probe(probe) => self.answer_probe(probe, origin),
            DetectorMessage::ProbeAck(ack) => self.accept_probe_ack(ack, origin),
        }
        Ok(())
    }

    /// Handles the answer to a host probe, or passes it to the member that asked for the probe.
    pub(super) fn host_answered(&mut self, probe: ProbeId, route: Route) {
        if let Some(requester) = probe.requester {
            let Some(requester) = self.members.at(requester).map(Entry::id) else { return };
            let Some(member) = self.members.at(probe.index) else { return };
            let body = Body::Relay(Relay::HostAnswered(member.short_id(), probe.token));
            return self.send_now(&requester, &body, Transmission::Plain);
        }
        let busy = self.run(|components, cx| components.verifier.host_answered(probe, route, cx));
        if let Some(member) = busy {
            let event = self.members.set_busy(&member);
            self.emit_events(event);
        }
    }

    /// Like `admit_sender`, but also accepts a member that is marked down, so that its probes, acks
    /// and relayed messages are handled.
    ///
    /// Such traffic is not treated as a sign of life. Otherwise two members that consider each
    /// other down would trigger each other's probes forever over a slow link.
    pub(super) fn admit_sender_in_any_state(&mut self, peer: &Peer) -> Option<Id> {
        match self.members.in_session(peer.hash, peer.session) {
            Some(member) if member.state() == MemberState::Down => Some(member.id()),
            _ => self.admit_sender(peer),
        }
    }

    fn handle_statuses_about_self(&mut self, contents: &Contents) {
        for (id, status) in &contents.statuses {
            if *id == self.local.short_id() {
                self.handle_status_about_self(*status);
            }
        }
    }

    /// Passes a packet to foca and applies the statuses that it carries to the member table.
    fn hand_to_foca(&mut self, packet: &[u8], contents: &Contents, origin: Origin) {
        let is_up = self.members.by_short_id(origin.author).is_some_and(Entry::is_up);
        if contents.author != origin.author || !is_up {
            return;
        }
        self.apply_gossip(contents.author, Status::new(MemberState::Alive, contents.incarnation));
        let replies =
            self.run(|components, cx| components.swim.receive(contents.author, packet, cx));
        for reply in replies {
            self.reply(DetectorMessage::Swim(reply), origin);
        }
        for (id, status) in &contents.statuses {
            self.apply_gossip(*id, *status);
        }
        if let Some((member, number)) = contents.ack {
            self.accept_ping_ack(member, number, origin);
        }
    }

    /// Applies a gossiped suspicion or refutation. Ignored unless the member is already up.
    fn apply_gossip(&mut self, id: ShortId, status: Status) {
        if let Some(member) = self.members.by_short_id(id)
            && member.is_up()
            && status.replaces(member.status)
        {
            self.apply(member.id(), status);
        }
    }

    fn accept_ping_ack(&mut self, member: ShortId, number: u8, mut origin: Origin) {
        let Some(id) = self.members.by_short_id(member).map(Entry::id) else { return };
        if member != origin.author {
            // The Ack came through foca's own indirect probe, so treat it as relayed.
            origin.route = Route::Relay(origin.sender);
        }
        let answer = self.run(|components, cx| {
            let verifier = &mut components.verifier;
            let Some(answer) = verifier.handle_ping_ack(id, number, origin.route, cx) else {
                return verifier.handle_late_ping_ack(id, origin.route, cx);
            };
            Swim::ping_answered(cx);
            Some(answer)
        });
        let Some(answer) = answer else { return self.copy_answered(id, origin) };
        self.probe_answered(id, answer, origin);
    }

    fn answer_probe(&mut self, probe: Probe, origin: Origin) {
        if let Some(accused) = probe.to_exceed {
            self.refute(accused);
        }
        let ack = ProbeAck { token: probe.token, incarnation: self.local.incarnation };
        self.reply(DetectorMessage::ProbeAck(ack), origin);
    }

    fn accept_probe_ack(&mut self, ack: ProbeAck, origin: Origin) {
        let Some(member) = self.members.by_short_id(origin.author) else { return };
        if ack.incarnation > LAST_INCARNATION {
            return;
        }
        let id = member.id();
        let was_down = !member.is_up();
        if was_down && self.members.up() >= self.config.room_for_members() {
            return;
        }
        let answer =
            self.run(|components, cx| components.verifier.handle_ack(id, ack, origin.route, cx));
        let Some(answer) = answer else { return self.copy_answered(id, origin) };
        self.probe_answered(id, answer, origin);
        if was_down {
            self.run(|components, cx| components.anti_entropy.returned(id, cx));
        }
    }

    /// Handles an answer to a probe that has been answered already.
    fn copy_answered(&mut self, id: Id, origin: Origin) {
        if origin.route == Route::Direct {
            self.components.loss_counts.copy_answered(&id);
        }
    }

    /// Updates local health and reachability after a member answers a foca or verifier probe.
    fn probe_answered(&mut self, id: Id, answer: Answer, origin: Origin) {
        if let Some(delay) = answer.delay {
            self.local.health.note_delay(delay);
        }
        if origin.route != Route::Direct {
            return self.answered_through_relay(id);
        }
        if let Some(delay) = answer.delay {
            self.answered_after(id, answer.copies, delay);
        }
        self.member_answered(&id);
        // A member without a path is probed at its first candidate address, so an answer from that
        // address validates it as the path.
        if let Some(member) = self.members.get(&id)
            && member.path().is_none()
            && self.local.address_of(member) == Some(origin.source)
        {
            self.set_path(id, origin.source);
        }
    }

    /// Sends a reply along the route by which the message arrived.
    fn reply(&mut self, message: DetectorMessage, origin: Origin) {
        let body = match origin.route {
            Route::Direct => message.into(),
            Route::Relay(_) => Body::Relay(Relay::To(origin.author, message)),
        };
        self.send_now(&origin.sender, &body, Transmission::Reply(origin.source));
    }
}

impl Origin {
    const fn direct(peer: &Peer, sender: Id) -> Self {
        let author = ShortId::new(peer.hash, peer.session);
        Self { author, route: Route::Direct, sender, source: peer.from }
    }
}

impl Components {
    /// Runs the periodic checks and probes. Returns `None` if foca does not probe in this period.
    fn begin_probe_period(&mut self, cx: &mut Context<'_>) -> Option<ProbeCycle> {
        let turn = self.schedule.begin_period(cx);
        self.isolation.check(cx);
        self.isolation.check_advertised(!self.metadata.own().services.is_empty(), cx);
        if self.join.is_name_disputed(cx) {
            return None;
        }
        if cx.local.is_behind_nat(cx.config) {
            // The predecessor probes this node, and is the first relay for all other members. A NAT
            // lets its datagrams in only after this node has sent to it.
            self.verifier.probe_predecessor(cx);
        }
        if turn == Turn::Ring {
            self.verifier.probe_successor(cx);
            // It is the verifier's turn to probe, so skip foca unless one of foca's `Ping`s is
            // unanswered and must time out now.
            if !self.verifier.has_open_ping() {
                return None;
            }
        }
        if self.verifier.is_ping_in_time(cx) {
            return None;
        }
        Some(self.swim.probe(cx))
    }

    /// Handles the verifier's timer.
    pub(super) fn run_verifier(&mut self, cx: &mut Context<'_>) {
        if self.join.is_name_disputed(cx) {
            // Peers ignore a superseded session, so unanswered probes prove nothing during a name
            // conflict. Without this, the `replaced-while-frozen` scenario sends 17 % more.
            self.verifier.postpone(cx);
        } else {
            self.verifier.timeout(cx);
        }
    }

    /// Gives a member that is marked as down or left a chance to prove that it is alive.
    pub(super) fn check_return(&mut self, id: Id, cx: &mut Context<'_>) {
        let Some(member) = cx.members.get(&id) else { return };
        if member.state() == MemberState::Down {
            self.verifier.check_return(member, cx);
        } else if self.security.unrequested.allow(id.index, cx.now) {
            // The `Left` state is final within a session, so send an `Echo` that prompts the member
            // to start a new session.
            self.paths.probe_path(&id, cx);
        }
    }

    /// Relays a probe, and probes the target's host as well.
    fn forward_to_suspect(&mut self, probe: Probe, from: Id, to: ShortId, cx: &mut Context<'_>) {
        if let Some(target) = cx.members.by_short_id(to).filter(|target| target.is_up()) {
            self.verifier.probe_host_for(from, target, probe.token, cx);
        }
        self.forward(DetectorMessage::Probe(probe), from, to, cx);
    }

    /// Relays a message from one member to another. foca packets are forwarded without being
    /// parsed.
    fn forward(&mut self, message: DetectorMessage, from: Id, to: ShortId, cx: &mut Context<'_>) {
        let Some(author) = cx.members.get(&from) else { return };
        let Some(target) = cx.members.by_short_id(to) else { return };
        match message {
            // Relay acks even to a down member, which may be recovering.
            DetectorMessage::ProbeAck(_) => {}
            _ if !target.is_up() => return,
            DetectorMessage::Swim(_) => reconnect::introduce(target, from, cx),
            DetectorMessage::Probe(_) => {
                self.verifier.relay_requested(target.id(), cx);
                reconnect::introduce(target, from, cx);
            }
        }
        let body = Body::Relay(Relay::From(author.short_id(), message));
        // Attach a digest so that the target can detect missed gossip even if this relay is its
        // only link to the cluster. See the test `reader_behind_a_single_link_gets_the_message`.
        cx.send_now(target.id(), body, Transmission::WithDigest);
    }
}
