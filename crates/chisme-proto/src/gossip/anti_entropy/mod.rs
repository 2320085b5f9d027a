//! Anti-entropy over members and what they have published: finds what gossip has missed.
//!
//! If two digests differ, the nodes exchange bucket digests, and then pages of the differing buckets (see `pages`). The next
//! round repairs any loss. See protocol.md, "Gossip and anti-entropy".

mod pages;

use std::collections::BTreeMap;
use std::time::Duration;

use rand::RngExt;

use crate::context::{Action, Context, MtuSignal, Spread, Timer};
use crate::limit::{Rate, RateLimiter, TokenBucket};
use crate::membership::{Entry, Peer, StatusChange};
use crate::types::{BucketBits, Id, Index, NameHash};
use crate::wire::envelope::MIN_DATAGRAM;
use crate::wire::{Body, SyncBody, SyncPage};
use crate::{DownReason, Instant, Usage};
use pages::{MAX_POSTPONED, PageRequest, Postponed};

/// How long a node waits between two rounds while they bring something; it doubles while they do not.
const MIN_ROUND_INTERVAL: Duration = Duration::from_millis(200);
const MAX_ROUND_INTERVAL: Duration = Duration::from_secs(30);

/// How long this node ignores different digests after a change: updates are on their
/// way. Each comparison that finds nothing doubles this time.
const SETTLE_TIME: Duration = Duration::from_secs(1);

/// The wait after [`MAX_QUICK_ROUNDS`]. Unless churn slows this node down, a change of the view cuts longer waits short.
const BUSY_ROUND_INTERVAL: Duration = Duration::from_secs(1);

/// While churn slows this node down, the wait doubles, up to this time for each member. Many updates are on their way then, and each
/// of them makes a bucket differ.
const CHURN_INTERVAL_PER_MEMBER: Duration = Duration::from_millis(4);

/// After this number of rounds in a row with a change, many members come or go, and gossip reports
/// them. Then the node waits longer between two rounds.
const MAX_QUICK_ROUNDS: u32 = 5;

/// Comparisons begun because a digest differs.
const EXCHANGE_RATE: Rate = Rate { per_second: 20, burst: 20 };

/// Pages sent: to one address, and in all.
const PAGE_RATE_PER_ADDRESS: Rate = Rate { per_second: 200, burst: 100 };
const PAGE_RATE: Rate = Rate { per_second: 1_000, burst: 500 };
const MAX_PAGE_SOURCES: usize = 1_024;

/// Changes learnt from pages that are spread as updates. A few may be new to others. A whole table is new to
/// this node only.
const REBROADCAST_RATE: Rate = Rate { per_second: 16, burst: 16 };

/// If a page has more changes than this within so small a part of all name hashes, this node is getting a large table.
const BULK_CHANGES_THRESHOLD: usize = 16;
const BULK_RANGE_THRESHOLD: u128 = u128::MAX / 4;

#[derive(Debug)]
pub(crate) struct AntiEntropy {
    wait: Duration,
    /// Whether the view changed since the last round.
    changed: bool,
    /// How many rounds in a row it had changed before.
    changed_rounds: u32,
    /// Whether a page brought something since the last round: others are likely to differ.
    differed: bool,
    /// When a member or a record changed last.
    changed_at: Instant,
    /// When the digest of a Ping may lead to a comparison again, and the wait after that.
    pause_ends: Instant,
    pause: Duration,
    comparisons: TokenBucket,
    pages: RateLimiter,
    /// Members that wait for further pages.
    postponed: BTreeMap<Index, Postponed>,
    /// Limits the changes of pages that are spread as updates.
    spread: TokenBucket,
    /// The sender of the last page, and the name hash up to which it went.
    last_page: Option<(Index, NameHash)>,
    /// Whether the pages up to `last_page` have covered the name hashes from the start.
    is_gap_free: bool,
    /// When this node started a comparison that has brought no page yet.
    unanswered_since: Option<Instant>,
}

impl AntiEntropy {
    pub(crate) fn new(now: Instant) -> Self {
        Self {
            wait: MIN_ROUND_INTERVAL,
            changed: false,
            changed_rounds: 0,
            differed: false,
            changed_at: now,
            pause_ends: now,
            pause: SETTLE_TIME,
            comparisons: TokenBucket::new(EXCHANGE_RATE, now),
            pages: RateLimiter::new(PAGE_RATE_PER_ADDRESS, MAX_PAGE_SOURCES, PAGE_RATE, now),
            postponed: BTreeMap::new(),
            spread: TokenBucket::new(REBROADCAST_RATE, now),
            last_page: None,
            is_gap_free: false,
            unanswered_since: None,
        }
    }

    pub(crate) fn usage(&self) -> [Usage; 2] {
        [
            Usage::new("pages_postponed", self.postponed.len(), MAX_POSTPONED),
            self.pages.usage("addresses_sent_pages"),
        ]
    }

    pub(crate) fn on_change(&mut self, change: &StatusChange, cx: &mut Context<'_>) {
        if !change.changes_who_is_up {
            return;
        }
        if self.broadcast_suffices(change, cx) {
            self.note_change(cx.now);
        } else {
            self.view_changed(cx);
        }
    }

    /// Returns whether a change is a single crash on a reliable network. Quick rounds would then
    /// cost a cluster of 128 about 700 datagrams, and find nothing. The digests of probes still
    /// reveal a node that has missed the broadcast.
    fn broadcast_suffices(&self, change: &StatusChange, cx: &Context<'_>) -> bool {
        // Several changes at once can leave gaps in the broadcast.
        if cx.now - self.changed_at < SETTLE_TIME {
            return false;
        }
        // A recent probe may have been lost. At 30 % loss, quick rounds bring the 90th percentile
        // of the detection time from 2.9 s to 1.9 s.
        if cx.local.health.longest_delay() >= cx.config.detector.min_retransmission_timeout() {
            return false;
        }
        let cause = cx.members.exactly(&change.id).and_then(|entry| cx.members.cause(entry));
        cause.is_some_and(|cause| cause.reason == DownReason::ProcessExited)
    }

    /// The set of members that are up has changed, or this node has another session. The node compares soon,
    /// after a random wait.
    pub(crate) fn view_changed(&mut self, cx: &mut Context<'_>) {
        self.changed = true;
        self.note_change(cx.now);
        let is_at_rest = self.wait > BUSY_ROUND_INTERVAL && !cx.members.churn.slows_down(cx.now);
        if is_at_rest || cx.members.up() == 1 {
            self.wait = MIN_ROUND_INTERVAL;
            let wait = MIN_ROUND_INTERVAL * cx.rng.random_range(50..=250) / 100;
            cx.timers.set(Timer::AntiEntropy, cx.now + wait);
        }
    }

    /// A member or a record has changed, and the change is on its way to all members.
    pub(crate) const fn note_change(&mut self, now: Instant) {
        self.changed_at = now;
        self.pause = SETTLE_TIME;
    }

    /// A sender has announced another message number. Unlike other changes, that does not hold back the next comparison:
    /// steady messages would starve it.
    pub(crate) fn note_checkpoint(&mut self, now: Instant) {
        self.pause = SETTLE_TIME;
        self.pause_ends = self.pause_ends.min(now + SETTLE_TIME);
    }

    /// The embedder gave the same members to all nodes, so a comparison can wait.
    pub(crate) fn postpone_round(&mut self, cx: &mut Context<'_>) {
        self.wait = MAX_ROUND_INTERVAL;
        self.changed = false;
        let wait = MAX_ROUND_INTERVAL * cx.rng.random_range(1..=100) / 100;
        cx.timers.set(Timer::AntiEntropy, cx.now + wait);
    }

    /// Compares with one random member.
    pub(crate) fn due(&mut self, cx: &mut Context<'_>) {
        let changed = std::mem::take(&mut self.changed);
        let differed = std::mem::take(&mut self.differed);
        self.changed_rounds = if changed { self.changed_rounds + 1 } else { 0 };
        self.wait = match self.changed_rounds {
            _ if cx.members.churn.slows_down(cx.now) => {
                (self.wait * 2).clamp(BUSY_ROUND_INTERVAL, longest_in_churn(cx))
            }
            0 if cx.local.awaits_member_list() => MIN_ROUND_INTERVAL,
            0 => (self.wait * 2).min(MAX_ROUND_INTERVAL),
            1..=MAX_QUICK_ROUNDS => MIN_ROUND_INTERVAL,
            _ => BUSY_ROUND_INTERVAL,
        };
        // The first member that comes up sets the timer again.
        let Some(to) = cx.members.random_reached(cx.rng).map(Entry::id) else { return };
        cx.act(Action::Mtu(MtuSignal::RoundStarted));
        cx.counters.sync_rounds += 1;
        if differed || cx.local.awaits_member_list() {
            self.compare(to, cx);
        } else {
            let digest = cx.cluster_digest().to_u64();
            cx.send_to(to, Body::Sync(SyncBody::Digest(digest)));
        }
        let at = cx.now + cx.jittered(self.wait);
        cx.timers.set(Timer::AntiEntropy, at);
    }

    /// Compares the digest of a Ping with that of this node, and starts a comparison if they differ.
    pub(crate) fn handle_digest(&mut self, peer: &Peer, digest: u64, cx: &mut Context<'_>) {
        if cx.now.saturating_since(self.changed_at) < SETTLE_TIME || cx.now < self.pause_ends {
            return;
        }
        if digest == cx.cluster_digest().to_u64() {
            return;
        }
        let Some(entry) = cx.sender(peer) else { return };
        if self.may_compare(cx) {
            cx.act(Action::Mtu(MtuSignal::PageRequested));
            self.pause_ends = cx.now + cx.jittered(self.pause);
            self.pause = (self.pause * 2).min(MAX_ROUND_INTERVAL);
            self.compare(entry.id(), cx);
        }
    }

    /// Answers a member that compares. `Node` has applied the rows of a page before. `differed` says whether they
    /// have changed what this node knows.
    pub(crate) fn handle_body(
        &mut self,
        body: SyncBody,
        from: Id,
        peer: &Peer,
        differed: bool,
        cx: &mut Context<'_>,
    ) {
        match body {
            SyncBody::Digest(digest) => {
                if digest != cx.cluster_digest().to_u64() && self.may_compare(cx) {
                    cx.act(Action::Mtu(MtuSignal::PageRequested));
                    self.compare(from, cx);
                }
            }
            SyncBody::Buckets(theirs, longest) => {
                let buckets = cx.bucket_digests().differences(&theirs);
                // An empty page tells a newcomer that it lacks no member.
                let request = PageRequest { to: from, addr: peer.from, buckets, longest };
                self.serve_pages(request, None, cx);
            }
            SyncBody::Page(page) => self.answer_page(&page, from, peer.from, differed, cx),
            SyncBody::Next { buckets, above, longest } => {
                let request = PageRequest { to: from, addr: peer.from, buckets, longest };
                self.serve_pages(request, Some(above), cx);
            }
        }
    }

    /// Decides whether this node spreads a change that it has learnt from a page with so many changes. If so, the change counts
    /// towards [`REBROADCAST_RATE`].
    pub(crate) fn spread_of_row(
        &mut self,
        page: &SyncPage,
        changes: usize,
        now: Instant,
    ) -> Spread {
        let part = page.up_to.distance_from(page.above.unwrap_or_default());
        if page.complete && changes > BULK_CHANGES_THRESHOLD && part < BULK_RANGE_THRESHOLD {
            // This node does not know its real neighbours yet, and they know these members.
            return Spread::No;
        }
        if self.spread.allow(now) { Spread::Yes } else { Spread::No }
    }

    /// A member is up again that was down here. It may know others of which this node does not know.
    pub(crate) fn returned(&mut self, member: Id, cx: &mut Context<'_>) {
        if self.may_compare(cx) {
            self.compare(member, cx);
        }
    }

    fn may_compare(&mut self, cx: &mut Context<'_>) -> bool {
        let may = self.comparisons.allow(cx.now);
        if !may {
            cx.counters.sync_limited += 1;
        }
        may
    }

    /// Asks a member for all that it knows and this node does not.
    pub(crate) fn compare(&mut self, to: Id, cx: &mut Context<'_>) {
        cx.counters.sync_comparisons += 1;
        // The last answer may have been too long. A node that compares rarely loses too few pages for MTU discovery
        // (`narrow-tunnel`: one of five runs never converges).
        let is_repeated = cx.now - *self.unanswered_since.get_or_insert(cx.now) >= SETTLE_TIME;
        let longest = if is_repeated { MIN_DATAGRAM } else { cx.local.mtu };
        let longest = u16::try_from(longest).unwrap_or(u16::MAX);
        let bucket_bits = BucketBits::for_members(cx.members.up());
        let digests = cx.bucket_digests().shortened(bucket_bits, cx.rng.random());
        cx.send_to(to, Body::Sync(SyncBody::Buckets(Box::new(digests), longest)));
    }
}

/// Returns the longest wait between two rounds while churn slows this node down.
fn longest_in_churn(cx: &Context<'_>) -> Duration {
    let members = u32::try_from(cx.members.up()).unwrap_or(u32::MAX);
    (CHURN_INTERVAL_PER_MEMBER * members).clamp(BUSY_ROUND_INTERVAL, MAX_ROUND_INTERVAL)
}
