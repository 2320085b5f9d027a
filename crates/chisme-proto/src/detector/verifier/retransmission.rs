//! Rule 1: a probe is retransmitted until it is answered, by the member itself or through a relay.

use std::time::Duration;

use super::crashes::RefusedPings;
use super::relays::Relays;
use super::{Verification, Verifier};
use crate::context::{Action, Context};
use crate::membership::Entry;
use crate::types::{Id, Incarnation, ProbeNumber};
use crate::wire::{Body, Introduction, Message, PacketWriter};
use crate::{Detector as Settings, Endpoints, Instant, ProbeId};

/// Every fourth Ping also goes through relays, and every second one to a suspect.
const PINGS_PER_INDIRECT_PROBE: u32 = 4;
const PINGS_PER_INDIRECT_PROBE_OF_SUSPECT: u32 = 2;

/// If a member is hard to reach, every eighth Ping goes through many relays.
const PINGS_PER_CRITICAL_PROBE: u32 = 8;

/// The second Ping, and every fourth one after it, also searches for another address of the member.
const PINGS_PER_PATH_SEARCH: u32 = 4;

/// How many others the node probes at once if two probes in a row have failed. Many hosts may have died together.
const EXTRA_PROBES: usize = 3;

/// A probe has reached the member that this node probes.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Reached {
    Directly(Id),
    ByRelay(Id),
}

impl Verifier {
    /// Takes from the message of a SWIM datagram what it tells of a member that this node probes. Its updates have been applied
    /// before, and foca answers it.
    pub(crate) fn handle_swim_message(
        &mut self,
        message: Message,
        src: Id,
        cx: &mut Context<'_>,
    ) -> Option<Reached> {
        let mut reached = None;
        match message {
            Message::Ack(number) => {
                if self.answered(&src, number, cx.now) {
                    reached = Some(Reached::Directly(src));
                }
            }
            Message::PingReq(target, _) => {
                let target = cx.members.named(&target)?;
                self.others_cannot_reach(target.id().index, cx);
                introduce_unadvertised_path(target, src, cx);
            }
            Message::ForwardedAck(target, number) => {
                let target = cx.members.named(&target)?.id();
                self.relays.has_reached(target.index, src.index);
                if self.answered_relay(&target, number) {
                    reached = Some(Reached::ByRelay(target));
                }
            }
            Message::Ping(_)
            | Message::IndirectPing(..)
            | Message::IndirectAck(..)
            | Message::Gossip => return None,
        }
        self.set_timer(cx);
        reached
    }

    /// A member has answered an Echo. If this node probes it, that counts as an Ack. Returns whether it does.
    pub(crate) fn answered_echo(&mut self, by: &Id, cx: &mut Context<'_>) -> bool {
        let Some(number) = self.verification(by).map(|verification| verification.number) else {
            return false;
        };
        let is_answer = self.answered(by, number, cx.now);
        self.set_timer(cx);
        is_answer
    }

    /// A member has sent an Ack. Returns whether it answers a probe of this node.
    fn answered(&mut self, by: &Id, number: ProbeNumber, now: Instant) -> bool {
        let Some(verification) = self.verification_mut(by, number) else { return false };
        let delay = now.saturating_since(verification.begun);
        let pings_sent = verification.pings_sent;
        if let Some(suspicion) = &mut verification.suspicion {
            // Only the first answer counts. A suspect has to refute the suspicion, too.
            if suspicion.answered.is_none() {
                suspicion.answered = Some(now);
                self.ack_delays.measured(delay, now);
            }
            self.failed_in_a_row = 0;
            return true;
        }
        self.remove(by.index);
        self.ack_delays.measured(delay, now);
        // If there were several copies, the answered one is unknown (Karn's rule).
        if pings_sent == 1 {
            self.round_trips.measured(delay);
            self.member_rtts.measured(by, delay);
        }
        self.failed_in_a_row = 0;
        true
    }

    /// A member has answered a relay. Returns whether that ends the probe. A suspect has to refute the suspicion.
    fn answered_relay(&mut self, member: &Id, number: ProbeNumber) -> bool {
        let Some(verification) = self.verification_mut(member, number) else { return false };
        if verification.suspicion.is_some() {
            verification.refused = RefusedPings::default();
            return false;
        }
        self.remove(member.index);
        true
    }

    /// foca has got no answer to a probe. It has marked the member suspect in this incarnation, and tells others so.
    /// Returns whether the member table has to follow.
    pub(crate) fn foca_probe_failed(
        &mut self,
        id: Id,
        incarnation: Incarnation,
        cx: &mut Context<'_>,
    ) -> bool {
        let Some(entry) = cx.members.exactly(&id) else { return false };
        if !entry.is_up() || entry.status.incarnation > incarnation {
            // It has left, or has refuted a suspicion meanwhile. foca has not marked it.
            return false;
        }
        if let Some(verification) = self.verifications.get_mut(&id.index)
            && verification.id == id
            && verification.suspicion.is_none()
        {
            verification.suspect(cx);
            self.wake_by(id.index, cx.now);
            self.probe_failed(id, cx);
            self.set_timer(cx);
        }
        // Otherwise it is suspect already, or this node probes too many members to probe this one, too.
        true
    }

    /// Returns the relays that foca asks to probe its current target.
    pub(crate) fn choose_relays(&mut self, member: &Id, cx: &Context<'_>) -> Vec<Id> {
        match self.verifications.get_mut(&member.index) {
            Some(verification) if verification.id == *member => {
                verification.choose_relays(&self.relays, cx)
            }
            _ => Vec::new(),
        }
    }

    /// A member has not answered a probe. Perhaps it does not exist, or others have failed, too.
    pub(super) fn probe_failed(&mut self, id: Id, cx: &mut Context<'_>) {
        cx.counters.probes_failed += 1;
        self.sweep.member_silent(&id, cx);
        self.failed_in_a_row = self.failed_in_a_row.saturating_add(1);
        // A node that reads late sees all probes fail.
        let is_late = self.ack_delays.usual() >= cx.config.detector.probe_timeout;
        if self.failed_in_a_row > 1 && !is_late {
            self.start_extra_probes(id, cx);
        }
    }

    /// A member has failed. Probes the next ones in the order of name hashes. Does nothing while this node hears nobody.
    fn start_extra_probes(&mut self, failed: Id, cx: &mut Context<'_>) {
        for _ in 0..EXTRA_PROBES {
            // Each node begins with its own neighbours, so that together they soon probe all.
            let last = self.last_extra_probe.unwrap_or(cx.local.hash);
            let mut alive = cx.members.after(last).filter(|entry| entry.is_alive());
            let next = alive.find(|entry| entry.id() != failed && !self.is_probing(&entry.id()));
            let Some(next) = next else { return };
            self.last_extra_probe = Some(next.hash());
            self.start_verification(next.id(), cx);
        }
    }

    /// How long an answer usually takes, with room.
    pub(super) fn answer_time(&self) -> Duration {
        self.round_trips.timeout()
    }
}

impl Verification {
    /// Returns when the member is suspect if no answer comes.
    pub(super) fn probe_ends(&self, settings: &Settings) -> Instant {
        let ends = self.begun + settings.probe_period;
        if self.is_by_foca {
            // foca says so before, unless it was restarted.
            return ends + settings.probe_timeout;
        }
        ends
    }

    /// Probes the member, and often also relays.
    pub(super) fn probe(&mut self, relays: &Relays, cx: &mut Context<'_>) {
        self.send_ping(cx);
        // The first Ping has no answer: perhaps the member is at another address.
        if self.pings_sent % PINGS_PER_PATH_SEARCH == 2 {
            cx.act(Action::FindPath(self.id));
        }
        if self.is_busy() && !self.is_final_attempt {
            // Its host is reached, so relays can hardly help.
            return;
        }
        let settings = &cx.config.detector;
        let mut relays_from = self.begun + settings.probe_timeout;
        if self.is_by_foca {
            // foca asks the first relays.
            relays_from = relays_from + settings.ask_period;
        }
        let is_suspect = self.suspicion.is_some();
        let every =
            if is_suspect { PINGS_PER_INDIRECT_PROBE_OF_SUSPECT } else { PINGS_PER_INDIRECT_PROBE };
        if cx.now >= relays_from && self.pings_sent.is_multiple_of(every) {
            self.probe_indirectly(relays, cx);
        }
    }

    pub(super) fn send_ping(&mut self, cx: &mut Context<'_>) {
        self.pings_sent += 1;
        cx.counters.probes_repeated += 1;
        let Some(entry) = cx.members.exactly(&self.id) else { return };
        if entry.path().is_none() && self.accusation(cx).is_none() {
            // The Echos that search the path serve as probes. An accusation waits for the path.
            return cx.act(Action::FindPath(self.id));
        }
        let mut probe = None;
        // Only at an address that the member names does a refusal tell something of the member: a NAT refuses what does not
        // belong to a flow.
        if entry.named_path().is_some() {
            probe = Some(ProbeId { index: self.id.index, number: self.number });
        }
        let body = self.body_of(Message::Ping(self.number), cx);
        cx.act(Action::SendTo { to: self.id, body, probe });
    }

    /// Returns a probe to the member or to a relay. It tells the member if it is suspected.
    fn body_of(&self, message: Message, cx: &Context<'_>) -> Body<'static> {
        let mut packet = PacketWriter::new(message, cx.local.room());
        if let Some(accusation) = self.accusation(cx) {
            packet.add(&accusation);
        }
        Body::Swim(packet.bytes.into())
    }

    /// Returns the relays for the next probe. After some rounds all members have tried.
    fn choose_relays(&mut self, relays: &Relays, cx: &Context<'_>) -> Vec<Id> {
        let Some(target) = cx.members.exactly(&self.id) else { return Vec::new() };
        let is_hard_to_reach = target.has_returned_lately(cx.now);
        let is_critical = self.is_final_attempt
            || (is_hard_to_reach && self.pings_sent.is_multiple_of(PINGS_PER_CRITICAL_PROBE));
        let chosen = relays.choose(target, self.relays_after, is_critical, cx);
        if let Some(last) = chosen.last().and_then(|id| cx.members.exactly(id)) {
            self.relays_after = last.hash();
        }
        chosen
    }

    /// Asks others to probe the member. Lifelines have the same order as the relays, so the nodes that notice a crash probe
    /// each other first.
    pub(super) fn probe_indirectly(&mut self, relays: &Relays, cx: &mut Context<'_>) {
        let Some(target) = cx.members.exactly(&self.id) else { return };
        let chosen = self.choose_relays(relays, cx);
        let body = self.body_of(Message::PingReq(target.peer_ref(), self.number), cx);
        for to in chosen {
            cx.send_to(to, body.clone());
        }
    }
}

/// A member cannot reach another one that answers this node at an address which it does not name itself, such as that of
/// a published port. Tells it that address.
fn introduce_unadvertised_path(target: &Entry, origin: Id, cx: &mut Context<'_>) {
    let Some(path) = target.path() else { return };
    if target.endpoints().contains(path) {
        return;
    }
    let introduction = Introduction { name: target.name.clone(), endpoints: Endpoints::one(path) };
    cx.send_to(origin, Body::Introduce(introduction));
}
