//! Retransmits one probe: directly, and through different relays each time.

use rand::RngExt;

use crate::ProbeId;
use crate::context::{Action, Context, Transmission};
use crate::membership::{Entry, RunTime};
use crate::types::{Id, NameHash, ProbeToken};
use crate::wire::{Body, DetectorMessage, Relay};

/// The second copy, and every fourth one after it, also searches for another address of the member.
const COPIES_PER_PATH_SEARCH: u32 = 4;

/// The copies of one probe.
#[derive(Debug)]
pub(super) struct Retransmission {
    pub(super) token: ProbeToken,
    pub(super) first_sent: RunTime,
    pub(super) sent: u32,
    /// When the next copy is due.
    pub(super) due: RunTime,
    pub(super) last_answer: Option<RunTime>,
    /// The next relays precede this name hash. None until relays are asked.
    last_relay: Option<NameHash>,
}

impl Retransmission {
    pub(super) fn new(cx: &mut Context<'_>) -> Self {
        let now = cx.run_time();
        let token = ProbeToken(cx.rng.random());
        Self { token, first_sent: now, sent: 0, due: now, last_answer: None, last_relay: None }
    }

    /// Returns how to send a copy whose refusal would be evidence.
    pub(super) fn watched(&self, target: &Entry) -> Transmission {
        // A NAT refuses what belongs to no flow, and that says nothing of the member.
        if target.path() != target.named_path() {
            return Transmission::Plain;
        }
        Transmission::Watched(ProbeId { index: target.id().index, token: self.token })
    }

    /// Sends a copy directly.
    pub(super) fn send(
        &mut self,
        to: Id,
        message: &DetectorMessage,
        transmission: Transmission,
        cx: &mut Context<'_>,
    ) {
        if self.sent == 0 {
            self.first_sent = cx.run_time();
        }
        self.sent += 1;
        match transmission {
            Transmission::WithDigest => cx.counters.probes_sent += 1,
            _ => cx.counters.probes_repeated += 1,
        }
        cx.send_now(to, message.clone().into(), transmission);
        if self.sent % COPIES_PER_PATH_SEARCH == 2 {
            cx.act(Action::FindPath(to));
        }
    }

    /// Returns whether the last copy also goes through relays: every second one after the probe timeout.
    pub(super) fn is_overdue(&self, cx: &Context<'_>) -> bool {
        cx.run_time() - self.first_sent >= cx.config.detector.probe_timeout
            && self.sent.is_multiple_of(2)
    }

    /// Sends a copy through the next `count` members before the target on the ring. So the first relays are the members that keep
    /// lifelines to the target, and after some rounds every member has tried.
    ///
    /// The relay that has `worked` last and the member that this node heard last get a copy, too, because they may be the only
    /// ones that this node reaches. Without the first, `bridge` has six times the false suspicions. Without the second,
    /// `one-link` has Downs in a quarter of its runs.
    pub(super) fn send_through_relays(
        &mut self,
        target: &Entry,
        message: &DetectorMessage,
        count: usize,
        worked: Option<Id>,
        cx: &mut Context<'_>,
    ) {
        let members = cx.members;
        let mut relays = Vec::new();
        for relay in members.after(self.last_relay.unwrap_or(target.hash())).rev() {
            if relays.len() == count {
                break;
            }
            // The ring ends with the relay at which the last round has stopped.
            if can_relay(relay, target) && Some(relay.hash()) != self.last_relay {
                relays.push(relay);
            }
        }
        self.last_relay = relays.last().map(|last| last.hash());
        let worked = worked.and_then(|id| members.exactly(&id));
        let heard = cx.local.health.last_sender().and_then(|hash| members.find(hash));
        for relay in [worked, heard].into_iter().flatten() {
            if can_relay(relay, target) && relays.iter().all(|chosen| chosen.id() != relay.id()) {
                relays.push(relay);
            }
        }
        let body = Body::Relay(Relay::To(target.short_id(), message.clone()));
        for relay in relays {
            cx.send_now(relay.id(), body.clone(), Transmission::Plain);
        }
    }
}

fn can_relay(relay: &Entry, target: &Entry) -> bool {
    relay.is_alive() && relay.id() != target.id()
}
