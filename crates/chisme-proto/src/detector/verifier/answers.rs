//! Handles the answers to probes: ends verifications, and measures round trips.

use std::time::Duration;

use super::Verifier;
use super::facts::Evidence;
use super::retransmission::{Retransmission, Route};
use super::verification::{State, Verification};
use crate::context::{Action, Context};
use crate::types::{Id, Status};
use crate::wire::ProbeAck;
use crate::{MemberState, ProbeId};

/// An answer that matched an outstanding probe.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Answer {
    /// The time since the probe's first transmission. `None` for relayed and duplicate answers.
    pub(crate) delay: Option<Duration>,
    /// How often the probe has been sent directly.
    pub(crate) copies: u32,
}

impl Verifier {
    /// Handles a probe ack. Returns `None` if it does not match an ongoing verification.
    pub(crate) fn handle_ack(
        &mut self,
        id: Id,
        ack: ProbeAck,
        route: Route,
        cx: &mut Context<'_>,
    ) -> Option<Answer> {
        if route == Route::Direct {
            self.latency.probe_answered(id, ack.token, cx);
        }
        if self.verifications.get(&id.index)?.probes.token != ack.token {
            return None;
        }
        let mut verification = self.remove(id.index)?;
        let mut answer = self.note_answer(id, &mut verification.probes, route, cx);
        let alive = Action::Apply(id, Status::new(MemberState::Alive, ack.incarnation));
        match verification.to_exceed {
            None => {
                self.measure_round_trip(id, &verification.probes, answer);
                cx.act(alive);
            }
            Some(accused) if ack.incarnation > accused => {
                // Discard the delay: the member may have been paused or unreachable, which should
                // not count against local health.
                answer.delay = None;
                cx.act(alive);
                refuted(&verification, cx);
            }
            // The ack predates the suspicion and does not refute it, so keep verifying. Otherwise
            // no deadline would run for the suspect. See the test
            // `last_refutation_does_not_hide_a_crash`.
            Some(_) => {
                self.note_late_answer(&mut verification, answer, cx);
                self.insert(verification);
            }
        }
        self.set_timer(cx);
        Some(answer)
    }

    /// Ends a member's verification when it answers an `Echo` on a new path, unless it still has to
    /// refute a suspicion or a down report.
    ///
    /// The reply is accepted in place of a probe ack, because the member may still be sending its
    /// acks over the broken path. Without this, 3 of 20 runs of the `subnet-path-breaks` scenario
    /// have a false suspicion.
    pub(crate) fn path_found(&mut self, id: &Id, cx: &mut Context<'_>) {
        if self.verifications.get(&id.index).is_some_and(|known| known.to_exceed.is_none()) {
            self.remove(id.index);
            self.set_timer(cx);
        }
    }

    /// Handles an ICMP "port unreachable" reply to a probe.
    pub(crate) fn probe_refused(&mut self, probe: ProbeId, cx: &mut Context<'_>) {
        cx.counters.pings_refused += 1;
        let Some(verification) = self.verifications.get(&probe.index) else { return };
        if verification.probes.token != probe.token {
            return;
        }
        let id = verification.id;
        // A refusal may come from a firewall nearby, so it cannot show that a slow link is fast.
        let is_slow = self.member_rtts.is_slow(&id, &cx.config.detector);
        if !is_slow && matches!(verification.state, State::Probing | State::Disconnected) {
            // Use the refusal as a latency sample. The member may be alive but far away, behind a
            // firewall that refuses probes. In that case, the deadline must leave enough time for
            // an answer to arrive through a relay.
            let delay = cx.run_time() - verification.probes.first_sent;
            self.member_rtts.note_delay(&id, delay, self.round_trips.shortest);
        }
        self.handle(id, Evidence::ProbeRefused, cx);
    }

    /// Records when a probe was answered, and through which relay, if any.
    pub(super) fn note_answer(
        &mut self,
        id: Id,
        probes: &mut Retransmission,
        route: Route,
        cx: &Context<'_>,
    ) -> Answer {
        let mut answer = Answer { delay: None, copies: probes.sent };
        self.relays.remove(&id.index);
        match route {
            Route::Relay(relay) => {
                self.last_relay = Some(relay);
                self.relays.insert(id.index, relay);
            }
            Route::Direct if !probes.is_answered => {
                answer.delay = Some(cx.run_time() - probes.first_sent)
            }
            Route::Direct => {}
        }
        probes.is_answered = true;
        answer
    }

    /// Returns the relay through which a member last answered, if that relay is still up. For an
    /// unreachable member that has none yet, returns the relay that worked last for any member,
    /// which saves a tenth of the traffic in `zones-lose-each-other`.
    pub(super) fn relay_of(&self, id: Id, cx: &Context<'_>) -> Option<Id> {
        let relay = match self.relays.get(&id.index) {
            Some(relay) => *relay,
            None if cx.members.get(&id)?.is_unreachable() => self.last_relay?,
            None => return None,
        };
        let relay = cx.members.get(&relay)?;
        (relay.is_up() && relay.id() != id).then(|| relay.id())
    }

    /// Updates the round-trip time estimates from an answer.
    pub(super) fn measure_round_trip(&mut self, id: Id, probes: &Retransmission, answer: Answer) {
        let Some(delay) = answer.delay else { return };
        self.member_rtts.note_delay(&id, delay, self.round_trips.shortest);
        // Sample only probes that were sent once, because the answer to a retransmitted probe is
        // ambiguous (Karn's rule).
        if probes.sent == 1 {
            self.round_trips.measured(delay);
            self.member_rtts.measured(&id, delay);
            return;
        }
        // If the timeout is below the real RTT, every probe is retransmitted, so Karn's rule never
        // allows a sample that would correct it. In that case, use the shortest recent delay as the
        // sample. Otherwise an RTT of 300 ms would permanently triple the idle traffic.
        let fastest = self.member_rtts.shortest_recent_delay();
        if fastest > self.round_trips.timeout() {
            self.round_trips.measured(fastest);
        }
    }

    /// Records an answer that does not refute the suspicion. Its delay counts as the member's if a
    /// slow link explains it.
    pub(super) fn note_late_answer(
        &mut self,
        verification: &mut Verification,
        answer: Answer,
        cx: &Context<'_>,
    ) {
        verification.facts.record(Evidence::AnsweredLate, cx.run_time());
        let Some(delay) = answer.delay else { return };
        let settings = &cx.config.detector;
        // The member was paused if its host answered meanwhile, or if no supported link is so slow.
        if verification.facts.host.is_some() || delay > settings.max_round_trip() {
            return;
        }
        if delay > settings.probe_period {
            self.member_rtts.note_delay(&verification.id, delay, self.round_trips.shortest);
        }
    }
}

/// Broadcasts a member's refutation if another node made the accusation, because the accuser may
/// have missed it. Without this, the views in the `short-split-loss` scenario take 30 % longer to
/// converge. If this node made the accusation, asks for a count of lost datagrams.
pub(super) fn refuted(verification: &Verification, cx: &mut Context<'_>) {
    if matches!(verification.state, State::Probing | State::Confirming(_)) {
        cx.act(Action::Broadcast(verification.id));
    }
    // A member that loses 85 % both ways may otherwise go uncounted for 25 s, because its
    // refutations arrive through other members before it has answered any probe.
    if verification.has_suspected && verification.facts.answered_late.is_none() {
        cx.act(Action::CountLosses(verification.id));
    }
}
