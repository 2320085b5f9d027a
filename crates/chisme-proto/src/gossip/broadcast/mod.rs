//! Broadcast: an update that a member came up, moved, failed or left goes to the neighbours at once.
//!
//! So all members know within a few steps, and anti-entropy finds what was lost. Suspicions and refutations travel with foca.

mod pending;

use std::collections::VecDeque;
use std::time::Duration;

use crate::Instant;
use crate::context::{Context, Timer};
use crate::membership::{Entry, StatusChange};
use crate::types::Id;
use crate::wire::{Body, write_updates};
use pending::PendingUpdates;

/// The limit of datagrams that each neighbour gets at once. They have room for about 300 updates.
const MAX_BROADCAST_DATAGRAMS: usize = 16;

/// The pause after updates were forwarded, before others are. When hundreds of nodes start together, each datagram carries the
/// updates of several, so that a newcomer costs the others less.
const MIN_FORWARD_INTERVAL: Duration = Duration::from_millis(5);
const MAX_FORWARD_INTERVAL: Duration = Duration::from_millis(1_280);

/// The longest pause before the update that a member is gone. Others may still send requests to it.
const MAX_DEPARTURE_DELAY: Duration = Duration::from_millis(160);

/// Changes that follow each other within this time make the pauses longer.
const BURST_WINDOW: Duration = Duration::from_millis(500);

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
    pending: PendingUpdates,
    /// Whether the neighbours have yet to get the present incarnation and endpoints of this node.
    has_own_update: bool,
}

impl Broadcast {
    pub(crate) fn new(now: Instant) -> Self {
        Self {
            last: now,
            pause: MIN_FORWARD_INTERVAL,
            newcomers: VecDeque::new(),
            pending: PendingUpdates::default(),
            has_own_update: false,
        }
    }

    /// This node has met a possible newcomer in a handshake. Others forward to it only when they have heard of it. Until then this
    /// node does so. Otherwise the newcomer would miss leaves, and report these members as down.
    pub(crate) fn welcomed(&mut self, newcomer: Id, now: Instant) {
        if self.newcomers.len() == MAX_NEWCOMERS {
            self.newcomers.pop_front();
        }
        self.newcomers.push_back((newcomer, now));
    }

    /// Broadcasts a change, unless it is only a suspicion or a refutation.
    pub(crate) fn spread(&mut self, change: &StatusChange, cx: &mut Context<'_>) {
        if change.status.is_up() && !change.changes_who_is_up && !change.has_moved {
            return;
        }
        let Some(member) = cx.members.exactly(&change.id) else { return };
        self.pending.add(member);
        let pause = if !change.status.is_up() {
            self.pause.min(MAX_DEPARTURE_DELAY)
        } else if change.is_join_or_leave && cx.members.churn.slows_down(cx.now) {
            // Many joins fill one datagram.
            MAX_FORWARD_INTERVAL
        } else {
            self.pause
        };
        self.forward_after(pause, cx);
    }

    /// Broadcasts the present status and endpoints of a member.
    pub(crate) fn spread_member(&mut self, member: &Id, cx: &mut Context<'_>) {
        let Some(member) = cx.members.exactly(member) else { return };
        self.pending.add(member);
        self.forward_after(self.pause, cx);
    }

    /// Broadcasts the present incarnation and endpoints of this node.
    pub(crate) fn spread_own_update(&mut self, cx: &mut Context<'_>) {
        self.has_own_update = true;
        self.forward_after(self.pause, cx);
    }

    /// Forwards the pending updates when this pause has passed since the last ones.
    fn forward_after(&self, pause: Duration, cx: &mut Context<'_>) {
        cx.timers.set_earlier(Timer::Forward, cx.now.max(self.last + pause));
    }

    /// Sends each neighbour the pending updates, in up to [`MAX_BROADCAST_DATAGRAMS`]. Anti-entropy finds the rest.
    pub(crate) fn forward(&mut self, cx: &mut Context<'_>) {
        if self.pending.is_empty() && !self.has_own_update {
            return;
        }
        let receivers = self.start_forwarding(cx);
        let mut updates = self.pending.take(cx.members);
        if std::mem::take(&mut self.has_own_update) && cx.local.endpoints.are_usable() {
            updates.insert(0, cx.local.update());
        }
        let mut rest = updates.as_slice();
        for _ in 0..MAX_BROADCAST_DATAGRAMS {
            if rest.is_empty() {
                return;
            }
            let (bytes, count) = write_updates(rest, cx.local.room());
            for to in &receivers {
                cx.send_to(*to, Body::Updates(bytes.clone().into()));
            }
            rest = &rest[count..];
        }
    }

    /// Returns the members to which updates are forwarded now. While more updates come, the pauses get longer.
    fn start_forwarding(&mut self, cx: &Context<'_>) -> Vec<Id> {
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
}
