//! Dispatches each expired timer to the component that set it.

use super::{Components, Node, Phase};
use crate::context::{LONG_STALL_THRESHOLD, Timer};
use crate::join::NameWinner;
use crate::membership::readiness::Evidence;
use crate::{Detector, Output};

impl Node {
    /// Returns whether the process was paused, as indicated by an overdue timer.
    ///
    /// If it was, timers and suspicions are postponed by the length of the pause, so that queued
    /// datagrams are read before any member is declared down. See the test
    /// `suspicion_does_not_expire_while_the_accuser_is_stopped`.
    pub(super) fn shift_if_frozen(&mut self) -> bool {
        let tolerance = self.config.detector.probe_timeout;
        let Some(late) = self.timers.shift_if_late(self.now, tolerance) else { return false };
        self.counters.freezes += 1;
        self.local.health.note_stop(late);
        self.members.restart_record_timeouts(self.now);
        if late >= LONG_STALL_THRESHOLD {
            // Re-resolve the seeds, since peers may have moved. Only long pauses trigger this, to
            // avoid adding lookups to an already overloaded host.
            self.timers.set_earlier(Timer::Seeds, self.now);
            self.run(|components, cx| components.pubsub.resumed(cx));
        }
        // Use the default probe timeout as the warning threshold. With a short `down_after`, even
        // brief delays count as pauses, and a busy host would flood the log.
        if late > Detector::default().probe_timeout {
            tracing::warn!(
                late_ms = late.as_millis(),
                "the process was paused; extending timeouts"
            );
        }
        true
    }

    pub(super) fn handle_timeouts(&mut self) {
        while let Some(timer) = self.timers.pop_due(self.now) {
            if self.phase == Phase::Leaving && timer.ends_with_leave() {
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
            Timer::Relays => self.run(|components, cx| components.swim.probe_indirectly(cx)),
            Timer::Verifier => self.run(Components::run_verifier),
            Timer::Gossip => self.run(|components, cx| components.swim.gossip(cx)),
            Timer::Forward => self.run(|components, cx| components.broadcast.forward(cx)),
            Timer::ForwardItems => {
                self.run(|components, cx| components.broadcast.forward_items(cx))
            }
            Timer::Reconnect => self.run(|components, cx| components.reconnect.redial_recent(cx)),
            Timer::ReconnectSweep => self.run(|components, cx| {
                components.reconnect.sweep(|cx| components.join.vacant_seeds(cx), cx);
            }),
            Timer::Tombstones => self.expire_tombstones(),
            Timer::LastRecords => self.show_overdue_leaves(),
            Timer::AntiEntropy => {
                self.run(|components, cx| components.anti_entropy.due(cx));
                self.apply_mtu();
            }
            Timer::Pages(index) => {
                self.run(|components, cx| components.anti_entropy.pages_due(index, cx));
            }
            Timer::Record => self.publish_record(),
            Timer::AwaitedRecords => self.end_overdue_waits(),
            Timer::Retention => self.drop_expired_records(),
            Timer::Readiness => self.update_readiness(Evidence::Timeout),
            Timer::Fetch => self.run(Components::send_requests),
            Timer::Publish => self.run(|components, cx| components.pubsub.publish_due(cx)),
            Timer::Checkpoint => self.announce_checkpoint(),
            Timer::Unannounced => self.announce_for_senders(),
            Timer::Gaps => self.run(|components, cx| components.pubsub.gaps_due(cx)),
            Timer::Missed => self.run(|components, cx| components.pubsub.missed_due(cx)),
            Timer::Leave => self.run(|components, cx| components.leave.next_round(cx)),
            Timer::AddressTests => self.run_address_tests(),
            Timer::LossCounts => self.run_loss_counts(),
            Timer::Leases => self.run(|components, cx| components.leases.due(cx)),
            Timer::Lifelines => self.run(|components, cx| components.lifelines.due(cx)),
            Timer::KeyChanges => {
                self.run(|components, cx| components.security.key_changes_due(cx));
            }
            Timer::Seeds => {
                self.output(Output::ResolveSeeds);
                self.run(|components, cx| components.join.schedule_seeds(cx));
            }
            Timer::UntriedSeeds => {
                self.run(|components, cx| components.join.dial_untried_seeds(cx));
            }
            Timer::Dial(nonce) => {
                self.run(|components, cx| components.join.attempt_due(nonce, cx));
            }
            Timer::Ping(request) => {
                self.run(|components, cx| components.join.ping_due(request, cx));
            }
            Timer::Conflict(name) => {
                let winner = self.run(|components, cx| {
                    let holder = components.verifier.liveness_of_holder(name, cx);
                    components.join.conflict_due(name, holder, cx)
                });
                match winner {
                    None => {}
                    Some(NameWinner::Newcomer(newcomer)) => self.handle_proof(newcomer),
                    Some(NameWinner::Reported(update)) => self.accept_reported_session(&update),
                    Some(NameWinner::ThisNode { above }) => self.supersede_session(above),
                }
            }
        }
    }
}
