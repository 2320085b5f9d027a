//! foca does SWIM. This module hands it what happens, and takes the packets that it writes. No other module uses foca.
//!
//! foca holds the state and the incarnation of up to 256 members that are up, and the incarnation of this node. It probes a member in
//! every second probe period, asks relays if that does not answer, and suspects it at last. It answers the probes of others, relays
//! them, and refutes suspicions of this node. Updates wait in its queue, and travel with Pings, Acks and Gossip.
//!
//! It knows a member by its place in the member table: it searches all its members for each update, and the less memory they
//! take, the faster that is. Names and addresses are in the member table, and the table says which of two
//! statuses counts: `Node::apply_update` changes it first, and foca then. Only when a probe of foca fails, foca changes first,
//! and the table follows in the same input. foca ends no suspicion: see `verifier`.
//!
//! This file keeps foca in step with the member table. `probes` runs its probes, and `piggyback` puts updates into packets.

mod codec;
#[cfg(test)]
mod golden;
mod pending;
mod piggyback;
mod probes;

use std::num::{NonZeroU8, NonZeroUsize};
use std::sync::atomic::Ordering;
use std::time::Duration;

use foca::{Header, Member, NoCustomBroadcast, Notification, State, TimerToken};
use rand::rngs::ChaCha8Rng;
use rand::{RngExt, SeedableRng};

use crate::context::{Audience, Context};
use crate::membership::{Entry, LocalMember, Members};
use crate::types::{Id, Incarnation, Index, NameHash, ProbeNumber};
use crate::wire::{Message, PeerRef, encoded_len};
use crate::{Detector, Usage};
use codec::{Codec, NextLen, read_packet, to_foca, write_header};
use pending::PendingUpdates;

pub(crate) use probes::ProbePeriod;

/// How many packets carry an update, besides those to the neighbours.
const MAX_TRANSMISSIONS: u8 = 8;

/// The limit of members that foca knows.
const MAX_FOCA_MEMBERS: usize = 256;

impl foca::Identity for Index {
    type Addr = Self;

    /// Never: this node refutes a Down by a higher incarnation.
    fn renew(&self) -> Option<Self> {
        None
    }

    fn addr(&self) -> Self {
        *self
    }

    /// There is no conflict: foca forgets one process before it hears of the next one with that name.
    fn win_addr_conflict(&self, _: &Self) -> bool {
        false
    }
}

type Foca = foca::Foca<Index, Codec, ChaCha8Rng, NoCustomBroadcast>;

/// A packet that foca has written. A member in the message is named as in datagrams, or as foca knows it.
#[derive(Debug)]
pub(crate) struct Written<Member = PeerRef> {
    pub(crate) to: Index,
    pub(crate) message: Message<Member>,
    /// The members of which it tells.
    pub(crate) about: Vec<Index>,
}

/// The probe of foca that is under way.
#[derive(Clone, Copy, Debug)]
struct Probe {
    member: Id,
    /// The incarnation in which the member is suspect if it does not answer.
    incarnation: Incarnation,
    number: ProbeNumber,
}

pub(crate) struct Swim {
    foca: Foca,
    own_hash: NameHash,
    /// How often the number of members that foca knows was halved.
    halvings: u32,
    effects: Effects,
    next_len: NextLen,
    probe: Option<Probe>,
    /// Whether the last probe went to the successor of this node.
    probed_successor: bool,
    /// How many more packets tell what this node says of itself. foca has only the updates about others in its queue.
    own_transmissions: u8,
    pending: PendingUpdates,
    /// Errors that foca has reported. Each is a defect.
    pub(crate) errors: u64,
    /// Whether the members may have changed since the last check.
    is_unchecked: bool,
}

/// The datagrams and timers that foca has asked for in one call.
#[derive(Default)]
struct Effects {
    written: Vec<Written<Index>>,
    has_failed: bool,
    /// When the next probe begins.
    next_probe: Option<Duration>,
    probe_timer: Option<foca::Timer<Index>>,
    /// The second half of a probe, when relays are asked.
    relay_timer: Option<foca::Timer<Index>>,
    /// The present cycle of foca's probes, and whether it has just begun.
    cycle: Option<TimerToken>,
    cycle_begins: bool,
}

impl Swim {
    /// A foca that knows nobody but this node.
    pub(crate) fn new(detector: &Detector, local: &LocalMember, seed: [u8; 32]) -> Self {
        let next_len = NextLen::default();
        let codec = Codec { next_len: NextLen::clone(&next_len) };
        let rng = ChaCha8Rng::from_seed(seed);
        let mut swim = Self {
            foca: Foca::new(Index::OWN, foca_config(detector, local.room()), rng, codec),
            own_hash: local.hash,
            halvings: 0,
            effects: Effects::default(),
            next_len,
            probe: None,
            probed_successor: true,
            own_transmissions: 0,
            pending: PendingUpdates::default(),
            errors: 0,
            is_unchecked: false,
        };
        if let Some(refuted) = local.incarnation.checked_sub(1) {
            swim.refute(refuted);
        }
        swim
    }

    /// Replaces foca by one that knows the same members, and has nothing to tell of them.
    pub(crate) fn restart(&mut self, cx: &mut Context<'_>) {
        let mut swim = Self::new(&cx.config.detector, cx.local, cx.rng.random());
        swim.own_transmissions = self.own_transmissions;
        swim.errors += self.errors;
        swim.halvings = self.halvings;
        for member in cx.members.iter().filter(|member| member.is_up()) {
            swim.apply(member, Audience::Nobody);
        }
        *self = swim;
        self.set_timer(cx);
    }

    fn call(&mut self, call: impl FnOnce(&mut Foca, &mut Effects) -> Result<(), foca::Error>) {
        match call(&mut self.foca, &mut self.effects) {
            // A faulty member may ask this node to relay a probe to itself.
            Ok(()) | Err(foca::Error::IndirectForOurselves) => {}
            Err(error) => {
                self.errors += 1;
                tracing::debug!(%error, "foca");
            }
        }
    }

    /// The member table has another status of a member. This node tells the audience.
    ///
    /// Rule 4: a higher incarnation overrides a Down. To foca a Down is final, so it does not keep members that are down.
    pub(crate) fn apply(&mut self, member: &Entry, audience: Audience) {
        if matches!(audience, Audience::Neighbours | Audience::Both) {
            self.pending.add(member);
        }
        let waits_in_queue = matches!(audience, Audience::RandomMembers | Audience::Both);
        if !waits_in_queue && !self.may_keep(member) {
            return;
        }
        let index = member.id().index;
        let is_kept = member.is_up() && self.may_keep(member);
        // Before the update: foca ignores an Ack of a member that is down.
        if !is_kept {
            self.end_probe_of(index);
        }
        self.is_unchecked = true;
        self.next_len.store(encoded_len(&member.update()), Ordering::Relaxed);
        let state = to_foca(member.state());
        let update = Member::new(index, member.status.incarnation, state);
        self.call(|foca, effects| {
            foca.apply_many(std::iter::once(update), waits_in_queue, effects)
        });
        // Its update stays in the queue.
        if !is_kept {
            self.forget(index);
        }
    }

    /// foca forgets a member, because it is down, or because another process has its name now. foca moves its last member into the
    /// gap, so the present cycle of probes may leave that one out.
    pub(crate) fn forget(&mut self, member: Index) {
        self.is_unchecked = true;
        self.end_probe_of(member);
        let down = std::iter::once(Member::down(member));
        self.call(|foca, effects| foca.apply_many(down, false, effects));
        self.call(|foca, effects| foca.handle_timer(foca::Timer::RemoveDown(member), effects));
    }

    /// Returns whether foca knows this member while it is up. In a large cluster that is so if the last `halvings` bits of its
    /// name hash are those of this node. Fewer nodes probe each member then, but each probes fewer, so it is probed as often.
    pub(crate) fn may_keep(&self, member: &Entry) -> bool {
        let distance = member.hash().distance_from(self.own_hash);
        distance.trailing_zeros() >= self.halvings
    }

    /// Limits the members that foca knows, because it goes through all of them for each update.
    pub(crate) fn limit_members(&mut self, members: &Members) {
        while self.foca.num_members() > MAX_FOCA_MEMBERS {
            self.halvings += 1;
            let known: Vec<Index> = self.foca.iter_members().map(|member| *member.id()).collect();
            for index in known {
                if !members.at(index).is_some_and(|member| self.may_keep(member)) {
                    self.forget(index);
                }
            }
        }
        while self.halvings > 0 && self.foca.num_members() < MAX_FOCA_MEMBERS / 4 {
            self.halvings -= 1;
            for member in members.iter().filter(|member| member.is_up()) {
                self.apply(member, Audience::Nobody);
            }
        }
    }

    /// Others hold this node suspect or down. Returns its new incarnation, which refutes that.
    pub(crate) fn refute(&mut self, accused: Incarnation) -> Incarnation {
        // foca can refute a suspicion, not a Down.
        let suspicion = Member::new(Index::OWN, accused, State::Suspect);
        self.call(|foca, effects| foca.apply_many(std::iter::once(suspicion), false, effects));
        // foca would tell one random member. This node tells its neighbours.
        self.effects.written.clear();
        self.announce_self();
        accused + 1
    }

    /// Others have to hear what this node says of itself now.
    pub(crate) const fn announce_self(&mut self) {
        self.own_transmissions = MAX_TRANSMISSIONS;
    }

    /// A member that is up has sent a message. Returns what foca answers.
    pub(crate) fn receive(
        &mut self,
        from: &Entry,
        message: Message,
        local: &LocalMember,
        members: &Members,
    ) -> Vec<Written> {
        // This node may not know the member that the message names. To foca it is `STRANGER` then, and foca repeats that in its
        // answer.
        let named = message.member();
        let message = message.rename(|peer| {
            if peer == local.peer_ref() {
                return Index::OWN;
            }
            members.named(&peer).map_or(Index::STRANGER, |entry| entry.id().index)
        });
        let is_needed = match message {
            Message::Gossip => false,
            Message::Ack(_) => self.is_probing(from),
            // Otherwise it answers a probe of the verifier. foca would take it for an answer of the member that it probes.
            Message::ForwardedAck(target, _) => {
                self.probe.is_some_and(|probe| probe.member.index == target)
            }
            _ => true,
        };
        if !is_needed {
            return Vec::new();
        }
        let is_kept = self.may_keep(from);
        if !is_kept {
            // foca would tell others of a sender that is new to it.
            let state = to_foca(from.state());
            let sender = Member::new(from.id().index, from.status.incarnation, state);
            self.call(|foca, effects| foca.apply_many(std::iter::once(sender), false, effects));
        }
        self.hand_over(from.id().index, message);
        let written = std::mem::take(&mut self.effects.written);
        if !is_kept {
            self.forget(from.id().index);
        }
        let mut answers = Vec::new();
        for Written { to, message, about } in written {
            let message = message.rename(|member| match named {
                Some(stranger) if member == Index::STRANGER => stranger,
                // Place 0 has no entry: it is this node.
                _ => members.at(member).map_or(local.peer_ref(), Entry::peer_ref),
            });
            answers.push(Written { to, message, about });
        }
        answers
    }

    /// Hands foca a message of a member.
    fn hand_over(&mut self, from: Index, message: Message<Index>) {
        let header = Header {
            src: from,
            // The member table has its incarnation already.
            src_incarnation: 0,
            dst: Index::OWN,
            message: message.into(),
        };
        if let Ok(packet) = write_header(&header) {
            self.call(|foca, effects| foca.handle_data(&packet, effects));
        }
    }

    /// Returns whether as many updates wait as the member table has `places`. foca keeps one for each member, so some are about
    /// members that were forgotten since.
    pub(crate) fn is_full(&self, places: usize) -> bool {
        self.foca.updates_backlog() >= places
    }

    /// Drops the updates that wait, and the result of the present probe, because this node may have been cut off.
    pub(crate) fn retract(&mut self, cx: &mut Context<'_>) {
        if self.foca.updates_backlog() > 0 {
            self.restart(cx);
        } else {
            self.pending = PendingUpdates::default();
            self.excuse_probe();
        }
    }

    pub(crate) fn usage(&self, places: usize) -> Usage {
        Usage::new("updates", self.foca.updates_backlog(), places)
    }

    /// In debug builds every input ends here. foca must hold the same of each member as the member table.
    #[cfg(debug_assertions)]
    pub(crate) fn check(&mut self, members: &Members) {
        if !std::mem::take(&mut self.is_unchecked) {
            return;
        }
        let kept = members.iter().filter(|member| member.is_up() && self.may_keep(member)).count();
        assert_eq!(self.foca.num_members(), kept, "the number of members");
        if self.halvings > 0 {
            // Comparing them after each input would take most of the time of a simulation.
            return;
        }
        for member in self.foca.iter_members() {
            let entry = members.at(*member.id()).expect("foca knows a forgotten member");
            let status = entry.status;
            assert_eq!(member.state(), to_foca(status.state), "{}", entry.name);
            assert_eq!(member.incarnation(), status.incarnation, "{}", entry.name);
        }
    }
}

impl foca::Runtime<Index> for &mut Effects {
    fn notify(&mut self, notification: Notification<'_, Index>) {
        self.has_failed |= matches!(notification, Notification::ProbeFailed(..));
    }

    fn send_to(&mut self, to: Index, data: &[u8]) {
        if let Ok((message, about)) = read_packet(data) {
            self.written.push(Written { to, message, about });
        }
    }

    fn submit_after(&mut self, event: foca::Timer<Index>, after: Duration) {
        match event {
            foca::Timer::ProbeRandomMember(cycle) => {
                self.cycle_begins |= self.cycle.replace(cycle) != Some(cycle);
                self.next_probe = Some(after);
                self.probe_timer = Some(event);
            }
            foca::Timer::SendIndirectProbe { .. } => self.relay_timer = Some(event),
            // `verifier` ends suspicions, and the member table forgets members that are down.
            _ => {}
        }
    }
}

fn foca_config(detector: &Detector, room: usize) -> foca::Config {
    foca::Config {
        probe_period: detector.probe_period,
        probe_rtt: detector.probe_timeout,
        num_indirect_probes: NonZeroUsize::MIN,
        max_transmissions: NonZeroU8::new(MAX_TRANSMISSIONS).unwrap_or(NonZeroU8::MIN),
        // Unused: `submit_after` drops this timer.
        suspect_to_down_after: detector.suspicion_timeout,
        remove_down_after: None,
        max_packet_size: NonZeroUsize::MIN.saturating_add(codec::FOCA_HEADER_LEN + room - 1),
        notify_down_members: false,
        periodic_announce: None,
        periodic_announce_to_down_members: None,
        periodic_gossip: None,
    }
}
