//! Routes the datagrams and the probe period of the failure detector to foca and the verifier.

use std::net::SocketAddr;

use super::{Components, Node};
use crate::context::{Context, Transmission};
use crate::detector::schedule::Turn;
use crate::detector::swim::{Contents, ProbeCycle, Swim};
use crate::detector::verifier::{Answer, Evidence, Route};
use crate::join::reconnect;
use crate::membership::{Entry, Peer};
use crate::types::{Id, LAST_INCARNATION, ShortId, Status};
use crate::wire::{Body, DetectorMessage, Probe, ProbeAck, Relay};
use crate::{MemberState, Rejection};

/// Where a message came from, and so where its reply goes.
#[derive(Clone, Copy, Debug)]
struct Origin {
    /// The process that wrote the message.
    author: ShortId,
    route: Route,
    /// The author or the relay.
    sender: Id,
    source: SocketAddr,
}

impl Node {
    /// Ends the last probe period, and begins the next one.
    pub(super) fn begin_probe_period(&mut self) {
        let Some(ProbeCycle { failed, ping }) = self.run(Components::begin_probe_period) else {
            return;
        };
        if let Some((id, incarnation)) = failed {
            let suspect = Status::new(MemberState::Suspect, incarnation);
            self.apply(id, suspect);
            // Otherwise the member has raised its incarnation since the Ping.
            if self.members.exactly(&id).is_some_and(|member| member.status == suspect) {
                self.run(|components, cx| components.verifier.ping_failed(id, cx));
            }
        }
        self.run(|components, cx| components.verifier.start_ping(ping, cx));
    }

    /// A foca packet that came directly.
    pub(super) fn handle_swim(&mut self, peer: &Peer, packet: &[u8]) -> Result<(), Rejection> {
        let contents = Contents::read(packet).map_err(|_| Rejection::Malformed)?;
        self.handle_statuses_about_self(&contents);
        let Some(sender) = self.admit_sender(peer) else { return Ok(()) };
        self.note_source(peer);
        self.hand_to_foca(packet, &contents, Origin::direct(peer, sender));
        Ok(())
    }

    /// A probe that came directly. Only the first copy has a digest. The others may come from a socket that reads no answer.
    pub(super) fn handle_probe(&mut self, peer: &Peer, probe: Probe, digest: Option<u64>) {
        let Some(sender) = self.admit_sender_in_any_state(peer) else { return };
        if digest.is_some() {
            self.note_source(peer);
        }
        self.answer_probe(probe, Origin::direct(peer, sender));
    }

    /// The answer to a probe that came directly.
    pub(super) fn handle_probe_ack(&mut self, peer: &Peer, ack: ProbeAck) {
        // The incarnation of the sender would end the verification before the verifier has seen the answer.
        let Some(sender) = self.members.in_session(peer.hash, peer.session) else { return };
        let origin = Origin::direct(peer, sender.id());
        self.accept_probe_ack(ack, origin);
        self.admit_sender_in_any_state(peer);
        self.note_source(peer);
    }

    /// A message on its way through a relay.
    pub(super) fn handle_relay(&mut self, peer: &Peer, relay: Relay) -> Result<(), Rejection> {
        let Some(sender) = self.admit_sender_in_any_state(peer) else { return Ok(()) };
        self.note_source(peer);
        let (author, message) = match relay {
            Relay::To(target, message) => {
                self.run(|components, cx| components.forward(message, sender, target, cx));
                return Ok(());
            }
            Relay::From(author, message) => (author, message),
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

    /// Like `admit_sender`, but a member that is down here may probe, answer and relay. That is no sign of life, or two members that
    /// hold each other down would keep each other probing over a link that is too slow.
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

    /// Lets foca read a packet. The member table takes over the same statuses.
    fn hand_to_foca(&mut self, packet: &[u8], contents: &Contents, origin: Origin) {
        let is_up = self.members.named(origin.author).is_some_and(Entry::is_up);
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

    /// Applies a suspicion or a refutation. Neither brings a member up.
    fn apply_gossip(&mut self, id: ShortId, status: Status) {
        if let Some(member) = self.members.named(id)
            && member.is_up()
            && status.replaces(member.status)
        {
            self.apply(member.id(), status);
        }
    }

    fn accept_ping_ack(&mut self, member: ShortId, number: u8, mut origin: Origin) {
        let Some(id) = self.members.named(member).map(Entry::id) else { return };
        if member != origin.author {
            // One of foca's own relays has forwarded the Ack.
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
        if let Some(answer) = answer {
            self.probe_answered(id, answer, origin);
        }
    }

    fn answer_probe(&mut self, probe: Probe, origin: Origin) {
        if let Some(accused) = probe.to_exceed {
            self.refute(accused);
        }
        let ack = ProbeAck { token: probe.token, incarnation: self.local.incarnation };
        self.reply(DetectorMessage::ProbeAck(ack), origin);
    }

    fn accept_probe_ack(&mut self, ack: ProbeAck, origin: Origin) {
        let Some(member) = self.members.named(origin.author) else { return };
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
        let Some(answer) = answer else { return };
        self.probe_answered(id, answer, origin);
        if was_down {
            self.run(|components, cx| components.anti_entropy.returned(id, cx));
        }
    }

    /// A member has answered a probe of foca or of the verifier.
    fn probe_answered(&mut self, id: Id, answer: Answer, origin: Origin) {
        if let Some(delay) = answer.delay {
            self.local.health.note_delay(delay);
        }
        if origin.route != Route::Direct {
            return self.answered_through_relay(id);
        }
        self.member_answered(&id);
        // Without a path, the probe went to the first address of the member. An answer from there validates that address.
        if let Some(member) = self.members.exactly(&id)
            && member.path().is_none()
            && self.local.address_of(member) == Some(origin.source)
        {
            self.set_path(id, origin.source);
        }
    }

    /// Sends a reply back the way that the message came.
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
    /// Returns none if foca does not probe in this period.
    fn begin_probe_period(&mut self, cx: &mut Context<'_>) -> Option<ProbeCycle> {
        let turn = self.schedule.begin_period(cx);
        self.isolation.check(cx);
        self.isolation.check_advertised(!self.metadata.own().services.is_empty(), cx);
        if self.join.is_name_disputed(cx) {
            return None;
        }
        if turn == Turn::Ring {
            self.verifier.probe_successor(cx);
            // A probe of foca that has no answer must fail in time, whoever's turn it is.
            if !self.verifier.has_open_ping() {
                return None;
            }
        }
        Some(self.swim.probe(cx))
    }

    /// Sends the verifier's probes, and lets it decide.
    pub(super) fn run_verifier(&mut self, cx: &mut Context<'_>) {
        if self.join.is_name_disputed(cx) {
            // The others do not answer an outdated process, so their silence proves nothing.
            self.verifier.postpone(cx);
        } else {
            self.verifier.timeout(cx);
        }
    }

    /// Gives a member that is down or has left the chance to refute that.
    pub(super) fn check_return(&mut self, id: Id, cx: &mut Context<'_>) {
        let Some(member) = cx.members.exactly(&id) else { return };
        if member.state() == MemberState::Down {
            self.verifier.handle(id, Evidence::SignOfLife, cx);
        } else if self.security.unrequested.allow(id.index, cx.now) {
            // The Echo makes it take a new session.
            self.paths.probe_path(&id, cx);
        }
    }

    /// Relays a message of a member, without reading the packets of foca.
    fn forward(&mut self, message: DetectorMessage, from: Id, to: ShortId, cx: &mut Context<'_>) {
        let Some(author) = cx.members.exactly(&from) else { return };
        let Some(target) = cx.members.named(to) else { return };
        match message {
            // Its receiver may be on its way back, and still down here.
            DetectorMessage::ProbeAck(_) => {}
            _ if !target.is_up() => return,
            DetectorMessage::Swim(_) => reconnect::introduce(target, from, cx),
            DetectorMessage::Probe(_) => {
                self.verifier.handle(target.id(), Evidence::RelayRequested, cx);
                reconnect::introduce(target, from, cx);
            }
        }
        let body = Body::Relay(Relay::From(author.short_id(), message));
        // This relay may be all that the target hears of the cluster (`reader_behind_a_single_link_gets_the_message`).
        cx.send_now(target.id(), body, Transmission::WithDigest);
    }
}
