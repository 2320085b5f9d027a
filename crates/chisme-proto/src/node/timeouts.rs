//! Timers: each wakes the component that has set it.

use super::{Components, Node, Phase};
use crate::context::{Context, LONG_STALL_THRESHOLD, Timer};
use crate::detector::swim::ProbePeriod;
use crate::join::{NameWinner, reconnect};
use crate::types::Status;
use crate::{MemberState, Output};

impl Node {
    /// If the first timer is very late, this process was stopped. Timers and suspicions move by as
    /// much, so that what arrived meanwhile is read before anybody is found down.
    pub(super) fn shift_if_frozen(&mut self) -> bool {
        let Some(late) = self.timers.shift_if_late(self.now) else { return false };
        self.counters.freezes += 1;
        self.members.churn.note_timer_delay(late, self.now);
        self.components.verifier.shift(late);
        self.components.quorum.shift(late);
        self.components.pubsub.shift(late);
        if late >= LONG_STALL_THRESHOLD {
            // The others may have moved. After each short stop, a look-up would make an overloaded host slower.
            self.timers.set_earlier(Timer::Seeds, self.now);
            // They may also have sent more messages than the socket holds.
            self.timers.set_earlier(Timer::MessageNumbers, self.now);
        }
        tracing::warn!(late_ms = late.as_millis(), "the process was stopped; deadlines moved");
        true
    }

    pub(super) fn handle_timeouts(&mut self) {
        if let Some(due) = self.timers.next() {
            self.members.churn.note_timer_delay(self.now - due, self.now);
        }
        while let Some(timer) = self.timers.pop_due(self.now) {
            if self.phase == Phase::Leaving && timer == Timer::Verifier {
                // This node does not hear the answers of others any more.
                continue;
            }
            self.fire(timer);
            if self.phase == Phase::Stopped {
                return;
            }
        }
    }

    fn fire(&mut self, timer: Timer) {
        match timer {
            Timer::Probe => self.begin_probe_period(),
            Timer::Relays => self.run(Components::probe_indirectly),
            Timer::Verifier => self.run(Components::run_verifier),
            Timer::Unverified => self.run(|components, cx| components.verifier.sweep_due(cx)),
            Timer::Gossip => self.run(Components::gossip),
            Timer::Forward => self.run(Components::forward),
            Timer::Reconnect => {
                self.run(|_, cx| reconnect::due(cx));
                self.forget_old_tombstones();
            }
            Timer::AntiEntropy => {
                self.run(|components, cx| components.anti_entropy.due(cx));
                self.apply_mtu();
            }
            Timer::Pages(index) => {
                self.run(|components, cx| components.anti_entropy.pages_due(index, cx));
            }
            Timer::Records => self.records_due(),
            Timer::Messages => self.run(|components, cx| components.pubsub.due(cx)),
            Timer::MessageNumbers => {
                self.run(|components, cx| components.pubsub.announce_numbers(cx));
            }
            Timer::Leave => self.run(|components, cx| components.leave.due(cx)),
            Timer::Quorum => self.run(|components, cx| components.quorum.due(cx)),
            Timer::Paths => {
                while let Some(member) = self.run(|components, cx| components.paths.due(cx)) {
                    self.publish_path(&member);
                }
            }
            Timer::Lifelines => self.run(|components, cx| {
                components.lifelines.due(cx);
                components.verifier.without_lifeline = components.lifelines.unwatched();
            }),
            Timer::KeyChanges => {
                self.run(|components, cx| components.security.key_changes_due(cx));
            }
            Timer::Seeds => {
                self.output(Output::ResolveSeeds);
                self.run(|components, cx| components.join.schedule_seeds(cx));
            }
            Timer::Dial(nonce) => {
                self.run(|components, cx| components.join.attempt_due(nonce, cx));
            }
            Timer::Ping(request) => {
                self.run(|components, cx| components.join.ping_due(request, cx));
            }
            Timer::Conflict(name) => {
                let winner = self.run(|components, cx| components.join.conflict_due(name, cx));
                match winner {
                    None => {}
                    Some(NameWinner::Newcomer(newcomer)) => self.handle_proof(newcomer),
                    Some(NameWinner::Reported(update)) => self.accept_reported_session(&update),
                    Some(NameWinner::ThisNode { above }) => self.supersede_session(above),
                }
            }
        }
    }

    /// The last probe ends, and the next one begins.
    fn begin_probe_period(&mut self) {
        let ProbePeriod { failed, ping } = self.run(|components, cx| {
            components.quorum.check(cx);
            let has_services = !components.metadata.own().services.is_empty();
            components.quorum.check_advertised(has_services, cx);
            if components.join.is_name_disputed(cx) {
                components.swim.excuse_probe();
            }
            let mut period = components.swim.probe(cx);
            if let Some((member, incarnation)) = period.failed
                && !components.verifier.foca_probe_failed(member, incarnation, cx)
            {
                period.failed = None;
            }
            period
        });
        if let Some(ping) = ping {
            self.send_first_ping(&ping);
        }
        if let Some((member, incarnation)) = failed {
            self.apply(member, Status::new(MemberState::Suspect, incarnation));
        }
    }

    fn records_due(&mut self) {
        if let Some(published) = self.run(|components, cx| components.metadata.publish(cx)) {
            self.local.record_version = published.stamp.version;
            self.local.record_len = published.len();
            self.components.anti_entropy.note_change(self.now);
        }
        self.run(|components, cx| components.metadata.due(cx));
    }
}

impl Components {
    /// The member that is probed has not answered directly. foca asks relays.
    fn probe_indirectly(&mut self, cx: &mut Context<'_>) {
        if let Some(member) = self.swim.probed() {
            let relays = self.verifier.choose_relays(&member, cx);
            self.swim.probe_indirectly(relays, cx);
        }
    }

    /// Asks the members that have not answered again, and finds those down that do not answer at all.
    fn run_verifier(&mut self, cx: &mut Context<'_>) {
        if self.join.is_name_disputed(cx) {
            // The others do not answer an outdated process, so their silence proves nothing.
            self.verifier.postpone(cx);
        } else {
            self.verifier.timeout(cx);
        }
    }

    /// Sends waiting updates to a few random members.
    fn gossip(&mut self, cx: &mut Context<'_>) {
        if self.swim.has_pending_gossip() && cx.members.up() > 0 {
            let receivers = self.broadcast.choose(cx);
            self.swim.gossip_to(&receivers, cx);
        }
    }

    /// Rule 3: sends waiting updates to the neighbours of this node.
    pub(super) fn forward(&mut self, cx: &mut Context<'_>) {
        if self.swim.has_pending_broadcast() {
            let neighbours = self.broadcast.start_forwarding(cx);
            self.swim.broadcast_to(&neighbours, cx);
        }
    }
}
