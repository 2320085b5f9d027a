//! foca runs SWIM within the group of this node. No other module uses foca.
//!
//! foca decides between *alive and suspect*: it probes directly and indirectly, suspects, gossips and refutes. Its packets
//! are sent unchanged. The member table decides between *up and down*, and updates foca through `apply_many`.
//!
//! foca receives exactly the timers that it scheduled. Some are delivered late, as its documentation allows:
//!
//! | timer | delivered |
//! |---|---|
//! | `ProbeRandomMember` | in time if the last Ping has no answer, and otherwise at foca's next turn |
//! | `SendIndirectProbe` | in time if the Ping has no answer, and otherwise before the next probe |
//! | `ChangeSuspectToDown` | when the verifier has decided, so that it changes nothing: to foca, a Down is final |
//! | `RemoveDown` | when the member is back, or after a minute |

mod codec;
#[cfg(test)]
mod fuzz;
#[cfg(test)]
mod golden;
#[cfg(test)]
pub(crate) mod inspection;
mod instance;

use std::time::Duration;

use foca::{Member, State};
use rand::RngExt;

use crate::context::{Context, Ping, Spread, Timer, Transmission};
use crate::membership::{Entry, LocalMember, StatusChange};
use crate::types::{Id, Incarnation, ShortId, Status};
use crate::wire::DetectorMessage;
use crate::{Detector, Instant, MemberState, Usage};
use instance::{Effects, FocaTimer, Gossip, Instance};

pub(crate) use codec::Contents;

/// A larger group splits, because foca scans all its members for each status.
const MAX_GROUP_SIZE: usize = 256;

/// Two groups merge if together they have at most so many members.
const MERGED_GROUP_SIZE: usize = 192;

/// How soon foca gossips a new status. It then gossips once in each probe period.
const FIRST_GOSSIP_DELAY: Duration = Duration::from_millis(100);

/// How long foca remembers a member that is not up, so that old gossip does not bring it back.
const DOWN_MEMORY: Duration = Duration::from_secs(60);

/// The limit of timers that are held back, and of statuses that wait to be gossiped. Beyond it, a new foca starts.
const MAX_BACKLOG: usize = 1_024;

/// The result of foca's last probe, and its next probe.
#[derive(Debug, Default)]
pub(crate) struct ProbeCycle {
    /// The member that has not answered. foca suspects it in this incarnation.
    pub(crate) failed: Option<(Id, Incarnation)>,
    pub(crate) ping: Option<Ping>,
}

pub(crate) struct Swim {
    foca: Instance,
    /// The group of this node: the members whose name hashes begin with so many bits of its own.
    group_bits: u32,
    /// `ProbeRandomMember`, and when it is due.
    probe_timer: Option<(FocaTimer, Instant)>,
    /// `SendIndirectProbe`.
    relay_timer: Option<FocaTimer>,
    /// `ChangeSuspectToDown` and `RemoveDown`, each with the moment at which foca asked for it.
    held: Vec<(FocaTimer, Instant)>,
}

impl Swim {
    /// Returns a foca that knows nobody but this node.
    pub(crate) fn new(settings: &Detector, local: &LocalMember, seed: [u8; 32]) -> Self {
        Self {
            foca: Instance::new(local.short_id(), settings, seed),
            group_bits: 0,
            probe_timer: None,
            relay_timer: None,
            held: Vec::new(),
        }
    }

    pub(crate) fn usage(&self) -> [Usage; 3] {
        [
            Usage::new("group_members", self.foca.member_count(), MAX_GROUP_SIZE),
            Usage::new("gossip_backlog", self.foca.backlog(), MAX_BACKLOG),
            Usage::new("held_timers", self.held.len(), MAX_BACKLOG),
        ]
    }

    /// Replaces foca by one that knows the group, and has nothing to gossip.
    pub(crate) fn restart(&mut self, cx: &mut Context<'_>) {
        let new = Self::new(&cx.config.detector, cx.local, cx.rng.random());
        #[cfg(test)]
        let new = self.pass_crossings_to(new);
        *self = Self { group_bits: self.group_bits, ..new };
        if let Some(refuted) = cx.local.incarnation.checked_sub(1) {
            self.refute(refuted, cx);
        }
        let members = cx.members;
        for member in members.iter() {
            if member.is_up() && is_in_group(member.short_id(), self.group_bits, cx) {
                self.apply(member.short_id(), member.status, Gossip::No, cx);
            }
        }
    }

    /// Tells foca of a change of the member table.
    pub(crate) fn on_change(
        &mut self,
        change: &StatusChange,
        spread: Spread,
        cx: &mut Context<'_>,
    ) {
        let Some(id) = cx.members.exactly(&change.id).map(Entry::short_id) else { return };
        if is_in_group(id, self.group_bits, cx) {
            if change.was_up && change.changes_who_is_up {
                self.remove(change.previous, cx);
            }
            if change.status.is_up() {
                // Who is up travels by the broadcast.
                let is_gossiped = spread == Spread::Yes && !change.changes_who_is_up;
                self.apply(
                    id,
                    change.status,
                    if is_gossiped { Gossip::Yes } else { Gossip::No },
                    cx,
                );
            }
        }
        if change.was_up && !change.status.is_up() && self.should_merge(cx) {
            self.group_bits -= 1;
            self.restart(cx);
        }
        self.enforce_limits(cx);
    }

    /// Others hold this node suspect or down. foca takes the next incarnation, and gossips it.
    pub(crate) fn refute(&mut self, accused: Incarnation, cx: &mut Context<'_>) {
        let suspicion = Member::new(cx.local.short_id(), accused, State::Suspect);
        let effects = self.foca.apply(suspicion, Gossip::No);
        self.carry_out(effects, cx);
    }

    /// Hands foca the packet of a member that is up. Returns foca's packets to that member, which go back the same way.
    pub(crate) fn receive(
        &mut self,
        id: ShortId,
        packet: &[u8],
        cx: &mut Context<'_>,
    ) -> Vec<Box<[u8]>> {
        let Some(author) = cx.members.named(id) else { return Vec::new() };
        // The author has a larger group, because it has seen the cluster grow or shrink in another order.
        let is_guest = !is_in_group(id, self.group_bits, cx);
        if is_guest {
            self.apply(id, author.status, Gossip::No, cx);
        }
        let mut effects = self.foca.handle_data(packet);
        let replies = effects.packets.extract_if(.., |(to, _)| *to == id);
        let replies = replies.map(|(_, packet)| packet).collect();
        // foca takes everybody of whom it hears for a member. The member table has told it of all real ones.
        let strangers = std::mem::take(&mut effects.joined);
        self.carry_out(effects, cx);
        for stranger in strangers {
            self.remove(stranger, cx);
        }
        if is_guest {
            self.remove(id, cx);
        }
        self.enforce_limits(cx);
        replies
    }

    /// Ends foca's last probe and begins its next one, if that is due.
    pub(crate) fn probe(&mut self, cx: &mut Context<'_>) -> ProbeCycle {
        self.deliver_settled_timers(cx);
        let now = cx.now;
        let Some((timer, _)) = self.probe_timer.take_if(|(_, due)| *due <= now) else {
            return ProbeCycle::default();
        };
        self.probe_indirectly(cx);
        let mut effects = self.foca.handle_timer(timer);
        let mut cycle = ProbeCycle::default();
        // The verifier sends the Ping, because it retransmits it.
        effects.packets.retain(|(to, packet)| {
            let Some(number) = codec::ping_number(packet) else { return true };
            let Some(member) = cx.members.named(*to) else { return true };
            cycle.ping = Some(Ping { to: member.id(), number, packet: packet.clone() });
            false
        });
        for (timer, _) in &effects.timers {
            if let FocaTimer::ChangeSuspectToDown { member_id, incarnation, .. } = timer {
                cycle.failed = cx.members.named(*member_id).map(|entry| (entry.id(), *incarnation));
            }
        }
        self.carry_out(effects, cx);
        self.enforce_limits(cx);
        cycle
    }

    /// foca's Ping has an answer, so this node need not wake up for relays.
    pub(crate) fn ping_answered(cx: &mut Context<'_>) {
        cx.timers.clear(Timer::Relays);
    }

    /// The time for a direct answer is over. foca asks relays, unless it has one.
    pub(crate) fn probe_indirectly(&mut self, cx: &mut Context<'_>) {
        if let Some(timer) = self.relay_timer.take() {
            let effects = self.foca.handle_timer(timer);
            self.carry_out(effects, cx);
        }
    }

    /// foca sends the statuses that wait to a few random members.
    pub(crate) fn gossip(&mut self, cx: &mut Context<'_>) {
        if self.foca.backlog() == 0 || self.foca.member_count() == 0 {
            return;
        }
        cx.timers.set(Timer::Gossip, cx.now + cx.config.detector.probe_period);
        let effects = self.foca.gossip();
        self.carry_out(effects, cx);
    }

    /// Tells foca that a member is alive or suspect.
    fn apply(&mut self, id: ShortId, status: Status, gossip: Gossip, cx: &mut Context<'_>) {
        // foca ignores a member that it remembers as down.
        self.deliver_held(cx, |_, timer, _| *timer == FocaTimer::RemoveDown(id));
        let state =
            if status.state == MemberState::Suspect { State::Suspect } else { State::Alive };
        let effects = self.foca.apply(Member::new(id, status.incarnation, state), gossip);
        self.carry_out(effects, cx);
    }

    /// Tells foca that a process is not up, or not in the group.
    fn remove(&mut self, id: ShortId, cx: &mut Context<'_>) {
        let effects = self.foca.apply(Member::down(id), Gossip::No);
        self.carry_out(effects, cx);
    }

    /// Delivers the ends of the suspicions that are over, and the removals of members that have been down for [`DOWN_MEMORY`].
    fn deliver_settled_timers(&mut self, cx: &mut Context<'_>) {
        let now = cx.now;
        self.deliver_held(cx, |foca, timer, requested| match timer {
            FocaTimer::ChangeSuspectToDown { member_id, incarnation, .. } => {
                let member = foca.members().find(|member| member.id() == member_id);
                member.is_none_or(|member| member.incarnation() != *incarnation)
            }
            _ => now - requested >= DOWN_MEMORY,
        });
    }

    fn deliver_held(
        &mut self,
        cx: &mut Context<'_>,
        is_due: impl Fn(&Instance, &FocaTimer, Instant) -> bool,
    ) {
        let foca = &self.foca;
        let due: Vec<_> = self
            .held
            .extract_if(.., |(timer, requested)| is_due(foca, timer, *requested))
            .collect();
        for (timer, _) in due {
            let effects = self.foca.handle_timer(timer);
            self.carry_out(effects, cx);
        }
    }

    /// Sends foca's packets, and keeps its timers.
    fn carry_out(&mut self, effects: Effects, cx: &mut Context<'_>) {
        cx.counters.swim_errors += u64::from(effects.has_failed);
        for (to, packet) in effects.packets {
            let Some(member) = cx.members.named(to) else { continue };
            cx.send_now(member.id(), DetectorMessage::Swim(packet).into(), Transmission::Plain);
        }
        for (timer, after) in effects.timers {
            // The first two replace only a timer that foca has made void, when its last member went down.
            match timer {
                FocaTimer::ProbeRandomMember(_) => self.probe_timer = Some((timer, cx.now + after)),
                FocaTimer::SendIndirectProbe { .. } => {
                    self.relay_timer = Some(timer);
                    cx.timers.set(Timer::Relays, cx.now + after);
                }
                _ => self.held.push((timer, cx.now)),
            }
        }
        if self.foca.backlog() > 0 && cx.timers.at(Timer::Gossip).is_none() {
            cx.timers.set(Timer::Gossip, cx.now + FIRST_GOSSIP_DELAY);
        }
    }

    fn enforce_limits(&mut self, cx: &mut Context<'_>) {
        while self.foca.member_count() > MAX_GROUP_SIZE {
            self.group_bits += 1;
            self.restart(cx);
        }
        if self.held.len() > MAX_BACKLOG || self.foca.backlog() > MAX_BACKLOG {
            self.restart(cx);
        }
    }

    fn should_merge(&self, cx: &Context<'_>) -> bool {
        if self.group_bits == 0 || self.foca.member_count() > MERGED_GROUP_SIZE / 2 {
            return false;
        }
        let up = cx.members.iter().filter(|member| member.is_up());
        let merged = up.filter(|member| is_in_group(member.short_id(), self.group_bits - 1, cx));
        merged.count() <= MERGED_GROUP_SIZE
    }
}

/// Returns whether the name hash of a process begins with so many bits of this node's name hash.
fn is_in_group(id: ShortId, group_bits: u32, cx: &Context<'_>) -> bool {
    let difference = id.hash_prefix() ^ cx.local.short_id().hash_prefix();
    difference.leading_zeros() >= group_bits
}
