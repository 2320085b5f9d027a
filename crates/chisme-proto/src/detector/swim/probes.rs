//! The probes of foca: when one begins, which member it asks, and when it counts as answered.

use std::sync::atomic::Ordering;

use rand::RngExt;

use super::{Probe, Swim, Written};
use crate::context::{Context, FirstPing, Timer};
use crate::membership::Entry;
use crate::types::{Id, Incarnation, Index};
use crate::wire::{Body, Message, encoded_len};

/// The result of the last probe, and the next probe.
#[derive(Debug, Default)]
pub(crate) struct ProbePeriod {
    /// foca has no answer to the last probe, and suspects the member now, in this incarnation.
    pub(crate) failed: Option<(Id, Incarnation)>,
    /// The first Ping to the next member.
    pub(crate) ping: Option<FirstPing>,
}

impl Swim {
    /// Ends the last probe, and begins the next one.
    pub(crate) fn probe(&mut self, cx: &mut Context<'_>) -> ProbePeriod {
        let Some(timer) = self.effects.probe_timer.take() else { return ProbePeriod::default() };
        let last = self.probe.take();
        if let Some(relay_timer) = self.effects.relay_timer.take() {
            // The member has answered before relays were asked. foca must know that their time has passed.
            self.call(|foca, effects| foca.handle_timer(relay_timer, effects));
            self.effects.written.clear();
        }
        if let Some(last) = last
            && let Some(member) = cx.members.exactly(&last.member)
        {
            // If the probe has failed, foca writes an update about the member.
            self.next_len.store(encoded_len(&member.update()), Ordering::Relaxed);
        }
        self.is_unchecked = true;
        self.call(|foca, effects| foca.handle_timer(timer, effects));
        let ping = self.take_ping(cx);
        self.set_timer(cx);
        let mut failed = None;
        if std::mem::take(&mut self.effects.has_failed)
            && let Some(last) = last
        {
            failed = Some((last.member, last.incarnation));
        }
        ProbePeriod { failed, ping }
    }

    /// Takes the first Ping of a probe that foca has begun. foca chooses the members in a random order. Every second Ping goes to
    /// the successor of this node instead, the first alive member after its own name hash. So each member has one that asks it
    /// every other probe period.
    fn take_ping(&mut self, cx: &mut Context<'_>) -> Option<FirstPing> {
        let Written { to, message, about } = self.effects.written.pop()?;
        let Message::Ping(number) = message else { return None };
        let member = cx.members.at(to)?;
        let packet = self.finish(Message::Ping(number), None, &about, cx.local, cx.members);
        self.probed_successor = !self.probed_successor;
        if self.probed_successor
            && let Some(successor) = cx.members.after(cx.local.hash).find(|next| next.is_alive())
        {
            // To foca, its own choice has answered.
            self.hand_over(to, Message::Ack(number));
            return Some(FirstPing { to: successor.id(), number, packet, is_by_foca: false });
        }
        let incarnation = member.status.incarnation;
        self.probe = Some(Probe { member: member.id(), incarnation, number });
        cx.timers.set(Timer::Relays, cx.now + cx.config.detector.probe_timeout);
        Some(FirstPing { to: member.id(), number, packet, is_by_foca: true })
    }

    /// Returns the member that is probed at present.
    pub(crate) fn probed(&self) -> Option<Id> {
        self.probe.map(|probe| probe.member)
    }

    /// Asks these relays if the present probe has no answer. foca writes the PingReq for random members, but it fits any.
    pub(crate) fn probe_indirectly(&mut self, relays: Vec<Id>, cx: &mut Context<'_>) {
        let Some(timer) = self.effects.relay_timer.take() else { return };
        self.call(|foca, effects| foca.handle_timer(timer, effects));
        let Some(Written { message, about, .. }) = self.effects.written.pop() else { return };
        let Some(target) = self.probed().and_then(|id| cx.members.exactly(&id)) else { return };
        let message = message.rename(|_| target.peer_ref());
        for to in relays {
            let packet = self.finish(message, None, &about, cx.local, cx.members);
            cx.send_to(to, Body::Swim(packet.into()));
        }
    }

    /// The present probe counts as answered, because silence would say nothing about the member.
    pub(crate) fn excuse_probe(&mut self) {
        if let Some(probe) = self.probe {
            self.hand_over(probe.member.index, Message::Ack(probe.number));
        }
    }

    /// A member has shown that it is there. If this node probes it, that counts like an Ack.
    pub(crate) fn end_probe_as_answered(&mut self, member: &Entry) {
        if let Some(probe) = self.probe
            && self.is_probing(member)
        {
            self.hand_over(member.id().index, Message::Ack(probe.number));
        }
    }

    pub(crate) fn is_probing(&self, member: &Entry) -> bool {
        self.probe.is_some_and(|probe| probe.member == member.id())
    }

    /// If foca probes this member, the result does not count.
    pub(super) fn end_probe_of(&mut self, member: Index) {
        if let Some(probe) = self.probe
            && probe.member.index == member
        {
            self.hand_over(member, Message::Ack(probe.number));
            self.probe = None;
        }
    }

    /// Sets the timer of the next probe if foca has asked for one.
    pub(crate) fn set_timer(&mut self, cx: &mut Context<'_>) {
        let Some(mut after) = self.effects.next_probe.take() else { return };
        if std::mem::take(&mut self.effects.cycle_begins) {
            // Nodes that start together do not probe together.
            after = after * cx.rng.random_range(1..=1_000) / 1_000;
        }
        cx.timers.set(Timer::Probe, cx.now + after);
    }
}
