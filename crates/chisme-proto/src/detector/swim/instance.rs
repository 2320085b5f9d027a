//! Wraps a foca instance. All calls into foca go through this file so that tests can record them.

use std::num::{NonZeroU8, NonZeroUsize};
use std::time::Duration;

use foca::{Foca, Member, NoCustomBroadcast, Notification};
use rand::SeedableRng;
use rand::rngs::ChaCha8Rng;

use super::codec::Codec;
use crate::Detector;
use crate::types::ShortId;
use crate::wire::MAX_SWIM_PACKET;

/// How many packets carry each suspicion or refutation.
const MAX_TRANSMISSIONS: NonZeroU8 = NonZeroU8::new(8).expect("not zero");

pub(super) type FocaTimer = foca::Timer<ShortId>;

impl foca::Identity for ShortId {
    /// foca treats each process as a separate member. The member table resolves name conflicts.
    type Addr = Self;

    /// Always returns `None`. foca only renews its identity on hearing that it was declared down,
    /// and chisme's SWIM packets never carry down updates.
    fn renew(&self) -> Option<Self> {
        None
    }

    fn addr(&self) -> Self {
        *self
    }

    /// Never called: no two identities have the same address.
    fn win_addr_conflict(&self, _: &Self) -> bool {
        false
    }
}

/// Whether foca should gossip a status that is applied to it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Gossip {
    Yes,
    No,
}

/// The output of one call into foca.
#[derive(Debug, Default)]
#[must_use]
pub(super) struct Effects {
    pub(super) packets: Vec<(ShortId, Box<[u8]>)>,
    pub(super) timers: Vec<(FocaTimer, Duration)>,
    /// Members that foca reported as newly up.
    pub(super) joined: Vec<ShortId>,
    /// Whether foca returned an error that indicates a bug in this crate.
    pub(super) has_failed: bool,
}

/// An interaction with foca, recorded for tests.
#[cfg(test)]
#[derive(Clone, Debug)]
pub(crate) enum Crossing {
    /// A new foca instance started, invalidating the previous instance's timers.
    Started,
    Wrote(Box<[u8]>),
    Read(Box<[u8]>),
    RequestedTimer(FocaTimer),
    DeliveredTimer(FocaTimer),
}

pub(super) struct Instance {
    foca: Foca<ShortId, Codec, ChaCha8Rng, NoCustomBroadcast>,
    #[cfg(test)]
    pub(super) crossings: Vec<Crossing>,
}

impl std::fmt::Debug for Instance {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Instance")
            .field("members", &self.member_count())
            .field("backlog", &self.backlog())
            .finish_non_exhaustive()
    }
}

impl Instance {
    pub(super) fn new(id: ShortId, settings: &Detector, seed: [u8; 32]) -> Self {
        Self {
            foca: Foca::new(id, config(settings), ChaCha8Rng::from_seed(seed), Codec),
            #[cfg(test)]
            crossings: vec![Crossing::Started],
        }
    }

    pub(super) fn apply(&mut self, member: Member<ShortId>, gossip: Gossip) -> Effects {
        let mut effects = Effects::default();
        let result =
            self.foca.apply_many([member].into_iter(), gossip == Gossip::Yes, &mut effects);
        self.finish(result, effects)
    }

    pub(super) fn handle_data(&mut self, packet: &[u8]) -> Effects {
        #[cfg(test)]
        self.crossings.push(Crossing::Read(packet.into()));
        let mut effects = Effects::default();
        let result = self.foca.handle_data(packet, &mut effects);
        self.finish(result, effects)
    }

    pub(super) fn handle_timer(&mut self, timer: FocaTimer) -> Effects {
        #[cfg(test)]
        self.crossings.push(Crossing::DeliveredTimer(timer.clone()));
        let mut effects = Effects::default();
        let result = self.foca.handle_timer(timer, &mut effects);
        self.finish(result, effects)
    }

    pub(super) fn gossip(&mut self) -> Effects {
        let mut effects = Effects::default();
        let result = self.foca.gossip(&mut effects);
        self.finish(result, effects)
    }

    /// Returns the members that are alive or suspect.
    pub(super) fn members(&self) -> impl Iterator<Item = &Member<ShortId>> {
        self.foca.iter_members()
    }

    pub(super) const fn member_count(&self) -> usize {
        self.foca.num_members()
    }

    /// Returns the number of status updates waiting to be gossiped.
    pub(super) fn backlog(&self) -> usize {
        self.foca.updates_backlog()
    }

    #[cfg_attr(
        not(test),
        expect(
            clippy::needless_pass_by_ref_mut,
            clippy::unused_self,
            reason = "tests record here"
        )
    )]
    fn finish(&mut self, result: Result<(), foca::Error>, mut effects: Effects) -> Effects {
        #[cfg(test)]
        self.record(&effects);
        match result {
            // `IndirectForOurselves` is not a local bug: a faulty member can trigger it by naming
            // this node as both relay and target.
            Ok(()) | Err(foca::Error::IndirectForOurselves) => {}
            Err(error) => {
                effects.has_failed = true;
                tracing::debug!(%error, "foca");
            }
        }
        effects
    }

    #[cfg(test)]
    fn record(&mut self, effects: &Effects) {
        for (_, packet) in &effects.packets {
            self.crossings.push(Crossing::Wrote(packet.clone()));
        }
        for (timer, _) in &effects.timers {
            self.crossings.push(Crossing::RequestedTimer(timer.clone()));
        }
    }
}

impl foca::Runtime<ShortId> for Effects {
    fn notify(&mut self, notification: Notification<'_, ShortId>) {
        if let Notification::MemberUp(id) = notification {
            self.joined.push(*id);
        }
    }

    fn send_to(&mut self, to: ShortId, packet: &[u8]) {
        self.packets.push((to, packet.into()));
    }

    fn submit_after(&mut self, timer: FocaTimer, after: Duration) {
        self.timers.push((timer, after));
    }
}

fn config(settings: &Detector) -> foca::Config {
    let relays = NonZeroUsize::new(settings.indirect_probes.into());
    foca::Config {
        probe_period: settings.probe_period,
        probe_rtt: settings.probe_timeout,
        num_indirect_probes: relays.unwrap_or(NonZeroUsize::MIN),
        max_transmissions: MAX_TRANSMISSIONS,
        suspect_to_down_after: settings.suspicion_timeout,
        // The delay is ignored: `Swim` holds back the `RemoveDown` timer and decides when to
        // deliver it, because a member may return at any time.
        remove_down_after: Some(Duration::ZERO),
        max_packet_size: NonZeroUsize::new(MAX_SWIM_PACKET).unwrap_or(NonZeroUsize::MIN),
        notify_down_members: false,
        periodic_announce: None,
        periodic_announce_to_down_members: None,
        // Periodic gossip would wake an idle node, so `Swim` calls `gossip` only while updates are
        // pending.
        periodic_gossip: None,
    }
}
