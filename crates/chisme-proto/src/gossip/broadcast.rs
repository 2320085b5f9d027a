//! Broadcast: forwards new information to this node's neighbours, so that it reaches the cluster
//! within a few hops.
//!
//! Updates (a member came up, moved, failed or left) have priority. Records, messages and
//! checkpoints get what remains of the send budget. Anti-entropy finds what was lost or dropped.
//!
//! Suspicions and refutations travel with foca, which reaches only this node's group. If the member
//! has services, they are broadcast too, because its callers may be anywhere in the cluster.

use std::collections::{BTreeSet, VecDeque};
use std::time::Duration;

use crate::context::{Context, Timer};
use crate::limit::{Rate, TokenBucket};
use crate::membership::{Entry, StatusChange};
use crate::types::{Id, Index};
use crate::wire::{Body, Item, Update, pack, write_updates};
use crate::{Instant, MemberState, Usage};

/// The rate limit for datagrams to each neighbour. One burst holds about 300 updates.
const SEND_BUDGET: Rate = Rate { per_second: 400, burst: 16 };

/// The minimum interval between item broadcasts, so that items are batched.
const ITEM_INTERVAL: Duration = Duration::from_millis(10);

/// The maximum number of items queued for broadcast.
const MAX_PENDING_ITEMS: usize = 2_048;

/// The minimum interval between update broadcasts.
///
/// Batching updates makes each join cheaper when hundreds of nodes start together. With the send
/// budget alone, restarting a large cluster takes three times as many bytes.
const MIN_FORWARD_INTERVAL: Duration = Duration::from_millis(5);
const MAX_FORWARD_INTERVAL: Duration = Duration::from_millis(1_280);

/// The maximum batching delay for `Down` and `Left` updates. These are urgent because other nodes
/// keep sending requests to a departed member until they are notified.
const MAX_DEPARTURE_DELAY: Duration = Duration::from_millis(160);

/// The window within which consecutive broadcasts count as a burst. The batching delay grows during
/// a burst.
const BURST_WINDOW: Duration = Duration::from_millis(500);

/// The minimum fanout while churn is high. Each member is still reached from four points on the
/// ring: see `Members::neighbours`.
const MIN_NEIGHBOURS_IN_CHURN: usize = 2;

/// How long this node forwards updates directly to a peer after completing a handshake with it.
const NEWCOMER_PERIOD: Duration = Duration::from_secs(4);
const MAX_NEWCOMERS: usize = 16;

#[derive(Debug)]
pub(crate) struct Broadcast {
    /// When updates were last forwarded.
    last: Instant,
    /// The current batching delay between update broadcasts.
    pause: Duration,
    /// Peers that recently completed a handshake with this node, and when they did.
    newcomers: VecDeque<(Id, Instant)>,
    pending: PendingUpdates,
    /// Whether this node's own incarnation and endpoints are waiting to be broadcast.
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

    /// Temporarily forwards updates to a peer that has just completed a handshake.
    ///
    /// Other members cannot forward updates to a new member until they learn of it. Without this
    /// help, the new member could miss a graceful leave and report the departed member as down.
    pub(crate) fn welcomed(&mut self, newcomer: Id, now: Instant) {
        if self.newcomers.len() == MAX_NEWCOMERS {
            self.newcomers.pop_front();
        }
        self.newcomers.push_back((newcomer, now));
    }

    /// Broadcasts a change, unless it concerns only the failure detector.
    pub(crate) fn spread(&mut self, change: &StatusChange, cx: &mut Context<'_>) {
        let Some(member) = cx.members.get(&change.id) else { return };
        let Some(pause) = self.pause_before(change, member, cx) else { return };
        self.pending.add(member, cx);
        self.forward_after(pause, cx);
    }

    /// Returns how long after the previous broadcast `change` is sent, or `None` if it is not sent.
    fn pause_before(
        &self,
        change: &StatusChange,
        member: &Entry,
        cx: &Context<'_>,
    ) -> Option<Duration> {
        if !change.status.is_up() {
            return Some(self.pause.min(cx.config.detector.scaled(MAX_DEPARTURE_DELAY)));
        }
        if change.changes_who_is_up || change.has_moved {
            return Some(self.pause);
        }
        let was_suspect = change.previous_state == Some(MemberState::Suspect);
        let is_suspect = change.status.state == MemberState::Suspect;
        if !member.has_services() || (!was_suspect && !is_suspect) {
            return None;
        }
        // Without this broadcast, most callers in the `hung-among-300` scenario use a frozen
        // instance until it is down. A single suspicion is sent at once. Many suspicions in a row
        // are a sign of overload, so they are batched for longer than other updates.
        Some(cx.config.detector.probe_timeout)
    }

    /// Broadcasts a member's current status and endpoints.
    pub(crate) fn spread_member(&mut self, member: &Id, cx: &mut Context<'_>) {
        let Some(member) = cx.members.get(member) else { return };
        self.pending.add(member, cx);
        self.forward_after(self.pause, cx);
    }

    /// Broadcasts this node's current incarnation and endpoints.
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

    /// Schedules the next broadcast of updates to run once `pause` has elapsed since the previous
    /// one.
    fn forward_after(&self, pause: Duration, cx: &mut Context<'_>) {
        cx.timers.set_earlier(Timer::Forward, cx.now.max(self.last + pause));
    }

    /// Sends the pending updates to each neighbour. Updates that do not fit in one burst are
    /// dropped and left to anti-entropy.
    pub(crate) fn forward(&mut self, cx: &mut Context<'_>) {
        if self.pending.is_empty() && !self.has_own_update {
            return;
        }
        let receivers = self.start_forwarding(cx);
        let mut updates = self.pending.take(cx);
        // A leaving node always says so, or a neighbour could take it for a member that stays.
        let has_own_update = std::mem::take(&mut self.has_own_update) || cx.local.leaving.is_some();
        if has_own_update && cx.local.endpoints.are_usable() {
            updates.insert(0, cx.local.update(cx.now));
        }
        for list in pack(&updates, cx.local.room()).take(SEND_BUDGET.burst as usize) {
            // Ignore the result: updates consume the budget, but are never delayed by it.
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

    /// Returns the recipients of this broadcast and lengthens the batching delay if updates keep
    /// arriving.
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
            let is_up = cx.members.get(newcomer).is_some_and(Entry::is_up);
            if is_up && !receivers.contains(newcomer) {
                receivers.push(*newcomer);
            }
        }
        receivers
    }
}

/// The maximum number of updates in `PendingUpdates::leaves`. Any excess is queued in `changed`.
const MAX_LEAVES: usize = 256;

/// The changes that have not been sent to this node's neighbours yet.
#[derive(Debug, Default)]
struct PendingUpdates {
    /// Updates about members that have left. They are built when queued, because a member may
    /// restart before its update is sent. Neighbours that heard only of the new process would
    /// report the old process as down.
    leaves: Vec<Update>,
    /// Members with any other kind of change. Their status is read at send time.
    changed: BTreeSet<Index>,
}

impl PendingUpdates {
    fn is_empty(&self) -> bool {
        self.leaves.is_empty() && self.changed.is_empty()
    }

    /// Queues an update about `member`.
    fn add(&mut self, member: &Entry, cx: &Context<'_>) {
        if member.state() == MemberState::Left && self.leaves.len() < MAX_LEAVES {
            self.leaves.push(cx.members.update_about(member, cx.now));
        } else {
            self.changed.insert(member.id().index);
        }
    }

    /// Drains the queue into a list of updates, with `Left` updates first.
    fn take(&mut self, cx: &Context<'_>) -> Vec<Update> {
        let mut updates = std::mem::take(&mut self.leaves);
        updates.reserve(self.changed.len());
        for index in std::mem::take(&mut self.changed) {
            // Skip members that were removed from the table after being queued.
            if let Some(member) = cx.members.at(index) {
                updates.push(cx.members.update_about(member, cx.now));
            }
        }
        updates
    }
}
