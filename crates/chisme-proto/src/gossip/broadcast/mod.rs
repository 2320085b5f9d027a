//! Broadcast: forwards new information to this node's neighbours, so that it reaches the cluster within a few hops.
//!
//! Updates (a member came up, moved, failed or left) have priority. Records, messages and checkpoints get what remains of
//! the send budget. Anti-entropy finds what was lost or dropped. Suspicions and refutations travel with foca.

mod pending;

use std::collections::VecDeque;
use std::time::Duration;

use crate::context::{Context, Timer};
use crate::limit::{Rate, TokenBucket};
use crate::membership::{Entry, StatusChange};
use crate::types::Id;
use crate::wire::{Body, Item, pack, write_updates};
use crate::{Instant, Usage};
use pending::PendingUpdates;

/// The datagrams that each neighbour gets. A burst has room for about 300 updates.
const SEND_BUDGET: Rate = Rate { per_second: 400, burst: 16 };

/// The pause after items were forwarded, in which the next ones gather.
const ITEM_INTERVAL: Duration = Duration::from_millis(10);

/// The limit of items that wait.
const MAX_PENDING_ITEMS: usize = 2_048;

/// The pause after updates were forwarded, before others are. When hundreds of nodes start together, each datagram carries the
/// updates of several, so that a newcomer costs the others less. With the send budget alone, a restart of a large cluster
/// takes three times the bytes.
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
    items: Vec<Item>,
    /// When items were last forwarded.
    items_sent: Instant,
    budget: TokenBucket,
}

impl Broadcast {
    pub(crate) fn new(now: Instant) -> Self {
        Self {
            last: now,
            pause: MIN_FORWARD_INTERVAL,
            newcomers: VecDeque::new(),
            pending: PendingUpdates::default(),
            has_own_update: false,
            items: Vec::new(),
            items_sent: now,
            budget: TokenBucket::new(SEND_BUDGET, now),
        }
    }

    pub(crate) const fn usage(&self) -> Usage {
        Usage::new("items_to_broadcast", self.items.len(), MAX_PENDING_ITEMS)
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
        self.pending.add(member, cx);
        let mut pause = self.pause;
        if !change.status.is_up() {
            pause = pause.min(cx.config.detector.scaled(MAX_DEPARTURE_DELAY));
        }
        self.forward_after(pause, cx);
    }

    /// Broadcasts the present status and endpoints of a member.
    pub(crate) fn spread_member(&mut self, member: &Id, cx: &mut Context<'_>) {
        let Some(member) = cx.members.exactly(member) else { return };
        self.pending.add(member, cx);
        self.forward_after(self.pause, cx);
    }

    /// Broadcasts the present incarnation and endpoints of this node.
    pub(crate) fn spread_own_update(&mut self, cx: &mut Context<'_>) {
        self.has_own_update = true;
        self.forward_after(self.pause, cx);
    }

    /// Broadcasts fragments or a checkpoint.
    pub(crate) fn spread_items(&mut self, items: Vec<Item>, cx: &mut Context<'_>) {
        if self.items.len() + items.len() > MAX_PENDING_ITEMS {
            cx.counters.broadcasts_dropped += items.len() as u64;
            return;
        }
        self.items.extend(items);
        cx.timers.set_earlier(Timer::ForwardItems, cx.now.max(self.items_sent + ITEM_INTERVAL));
    }

    /// Forwards the pending updates when this pause has passed since the last ones.
    fn forward_after(&self, pause: Duration, cx: &mut Context<'_>) {
        cx.timers.set_earlier(Timer::Forward, cx.now.max(self.last + pause));
    }

    /// Sends each neighbour the pending updates, in up to one burst of datagrams. Anti-entropy finds the rest.
    pub(crate) fn forward(&mut self, cx: &mut Context<'_>) {
        if self.pending.is_empty() && !self.has_own_update {
            return;
        }
        let receivers = self.start_forwarding(cx);
        let mut updates = self.pending.take(cx);
        if std::mem::take(&mut self.has_own_update) && cx.local.endpoints.are_usable() {
            updates.insert(0, cx.local.update(cx.now));
        }
        for list in pack(&updates, cx.local.room()).take(SEND_BUDGET.burst as usize) {
            // Updates use up the budget, and do not wait for it.
            self.budget.allow(cx.now);
            let bytes = write_updates(list);
            for to in &receivers {
                cx.send_to(*to, Body::Updates(bytes.clone().into()));
            }
        }
    }

    /// Sends each neighbour as many of the pending items as the budget allows.
    pub(crate) fn forward_items(&mut self, cx: &mut Context<'_>) {
        let receivers = cx.members.neighbours(cx.local.hash);
        let mut sent = 0;
        for list in pack(&self.items, cx.local.room()) {
            if !self.budget.allow(cx.now) {
                cx.timers.set(Timer::ForwardItems, cx.now + ITEM_INTERVAL);
                break;
            }
            for to in &receivers {
                cx.send_to(*to, Body::Transfer(list.to_vec()));
            }
            sent += list.len();
        }
        self.items = self.items.split_off(sent);
        self.items_sent = cx.now;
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
