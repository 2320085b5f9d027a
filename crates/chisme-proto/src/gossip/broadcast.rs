//! Broadcast (rule 3): an update that a member came up or went down goes to the neighbours at once.
//!
//! So all know within a few steps. Gossip to random members spreads the other updates, such as suspicions, and those that
//! were lost. An idle node is not woken. This module says when, and to which members. foca chooses the updates: see `swim`.

use std::collections::VecDeque;
use std::time::Duration;

use crate::context::{Audience, Context, Timer};
use crate::membership::{Entry, StatusChange};
use crate::types::Id;
use crate::{Instant, MemberState};

/// The pause after updates were forwarded, before others are. When hundreds of nodes start together, each datagram carries the
/// updates of several, so that a newcomer costs the others less.
const MIN_FORWARD_INTERVAL: Duration = Duration::from_millis(5);
const MAX_FORWARD_INTERVAL: Duration = Duration::from_millis(1_280);

/// The longest pause before the update that a member is gone. Others may still send requests to it.
const MAX_DEPARTURE_DELAY: Duration = Duration::from_millis(160);

/// Changes that follow each other within this time make the pauses longer.
const BURST_WINDOW: Duration = Duration::from_millis(500);

/// How soon after a change gossip reaches the members that forwarding has missed, unless the pause is longer.
const FIRST_GOSSIP_DELAY: Duration = Duration::from_millis(100);

/// How many random members hear of a change at the same time.
const GOSSIP_FANOUT: usize = 2;

/// The fewest neighbours while churn is high. Four points of the ring still lead to each member: see `Members::neighbours`.
const MIN_NEIGHBOURS_IN_CHURN: usize = 2;

/// How long this node also forwards to a newcomer that it has let in, and the limit of such newcomers.
const NEWCOMER_PERIOD: Duration = Duration::from_secs(4);
const MAX_NEWCOMERS: usize = 16;

pub(crate) struct Broadcast {
    /// When updates were last forwarded.
    last: Instant,
    /// How long this node then waits before it forwards others.
    pause: Duration,
    /// The last newcomers that this node has let in, each with that moment.
    newcomers: VecDeque<(Id, Instant)>,
}

impl Broadcast {
    pub(crate) const fn new(now: Instant) -> Self {
        Self { last: now, pause: MIN_FORWARD_INTERVAL, newcomers: VecDeque::new() }
    }

    /// This node has let a newcomer in. Others forward to it only when they have heard of it. Until then this
    /// node does so. Otherwise the newcomer would miss leaves, and report these members as down.
    pub(crate) fn welcomed(&mut self, newcomer: Id, now: Instant) {
        if self.newcomers.len() == MAX_NEWCOMERS {
            self.newcomers.pop_front();
        }
        self.newcomers.push_back((newcomer, now));
    }

    /// Forwards that a member came up or went down. Gossip spreads most other changes later. Of the moments that are
    /// set here, the earliest counts.
    pub(crate) fn on_change(&self, change: &StatusChange, cx: &mut Context<'_>) {
        cx.timers.set_earlier(Timer::Gossip, cx.now + cx.config.detector.probe_period);
        if change.changes_who_is_up && !change.status.is_up() {
            let pause = self.pause.min(MAX_DEPARTURE_DELAY);
            cx.timers.set_earlier(Timer::Forward, cx.now.max(self.last + pause));
        }
        if change.is_join_or_leave && cx.members.churn.slows_down(cx.now) {
            // Many joins fill one datagram. A leave keeps the earlier moment from above.
            return cx
                .timers
                .set_earlier(Timer::Forward, cx.now.max(self.last + MAX_FORWARD_INTERVAL));
        }
        if change.changes_who_is_up {
            return self.forward_soon(cx);
        }
        // A member that has come back may reach only a few others. If its refutation were slow, it would be down again.
        if change.status.state == MemberState::Alive
            && let Some(entry) = cx.members.exactly(&change.id)
            && entry.has_returned_lately(cx.now)
        {
            self.forward_soon(cx);
        }
    }

    /// Forwards updates at once, but not right after others.
    pub(crate) fn forward_soon(&self, cx: &mut Context<'_>) {
        cx.timers.set_earlier(Timer::Forward, cx.now.max(self.last + self.pause));
        cx.timers.set_earlier(Timer::Gossip, cx.now + FIRST_GOSSIP_DELAY.max(self.pause));
    }

    /// Returns the members to which updates are forwarded now. While more updates come, the pauses get longer.
    pub(crate) fn start_forwarding(&mut self, cx: &Context<'_>) -> Vec<Id> {
        let is_busy = cx.now.saturating_since(self.last) < BURST_WINDOW.max(self.pause * 2);
        self.pause = if is_busy {
            (self.pause * 3 / 2).min(MAX_FORWARD_INTERVAL)
        } else {
            MIN_FORWARD_INTERVAL
        };
        self.last = cx.now;
        let mut receivers = if cx.has_high_churn() {
            cx.members.neighbours_at_least(MIN_NEIGHBOURS_IN_CHURN, cx.local.hash)
        } else {
            cx.members.neighbours(cx.local.hash)
        };
        self.newcomers.retain(|(_, since)| cx.now.saturating_since(*since) < NEWCOMER_PERIOD);
        for (newcomer, _) in &self.newcomers {
            let is_up = cx.members.exactly(newcomer).is_some_and(Entry::is_up);
            if is_up && !receivers.contains(newcomer) {
                receivers.push(*newcomer);
            }
        }
        receivers
    }

    /// Returns a few random members, and comes again after a probe period. Leaves out members without a path, because other
    /// nodes that have one reach them with less traffic.
    pub(crate) fn choose(&self, cx: &mut Context<'_>) -> Vec<Id> {
        cx.timers.set(Timer::Gossip, cx.now + cx.config.detector.probe_period);
        let mut chosen = Vec::new();
        for _ in 0..2 * GOSSIP_FANOUT {
            let Some(entry) = cx.members.random_reached(cx.rng) else { break };
            if chosen.len() < GOSSIP_FANOUT
                && entry.path().is_some()
                && !chosen.contains(&entry.id())
            {
                chosen.push(entry.id());
            }
        }
        chosen
    }
}

/// Returns which members this node tells of a change.
pub(crate) fn audience(change: &StatusChange, cx: &Context<'_>) -> Audience {
    if !cx.has_high_churn() {
        return Audience::Both;
    }
    if change.is_join_or_leave {
        // A member that misses it finds it by its digest. Digests do not show suspicions, so foca's queue stays free for those.
        return Audience::Neighbours;
    }
    if change.status.state == MemberState::Suspect {
        // This node forwards all the time now. Otherwise each suspicion would reach all members before its refutation does.
        return Audience::RandomMembers;
    }
    Audience::Both
}
