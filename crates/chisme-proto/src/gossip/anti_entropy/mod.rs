//! Anti-entropy: repairs the membership updates, records and messages that gossip missed.
//!
//! If two digests differ, the nodes exchange bucket digests, and then pages of the differing
//! buckets (see `pages`). The next round repairs any loss. See protocol.md, "Gossip and
//! anti-entropy".

mod pages;

use std::collections::BTreeMap;
use std::time::Duration;

use rand::RngExt;

use crate::context::{Action, Context, MtuSignal, Spread, Timer};
use crate::limit::{Rate, RateLimiter, TokenBucket};
use crate::membership::{Entry, Peer, StatusChange};
use crate::types::{BucketBits, BucketSet, Id, Index, NameHash};
use crate::wire::envelope::MIN_DATAGRAM;
use crate::wire::{Body, SyncBody};
use crate::{DownReason, Instant, Usage};
use pages::{MAX_POSTPONED, PageRequest, Postponed, ask_about, contested};

/// The interval between rounds while membership is changing. It doubles after each quiet round.
const MIN_ROUND_INTERVAL: Duration = Duration::from_millis(200);
const MAX_ROUND_INTERVAL: Duration = Duration::from_secs(30);

/// How long to ignore digest mismatches after a change, while updates are still in flight. The
/// pause doubles after each comparison that finds nothing.
const SETTLE_TIME: Duration = Duration::from_secs(1);

/// The interval between rounds if membership is still changing after [`MAX_QUICK_ROUNDS`] rounds.
///
/// Once the interval has grown beyond this value, the next membership change resets it to the
/// minimum, unless the node is backing off because of churn.
const BUSY_ROUND_INTERVAL: Duration = Duration::from_secs(1);

/// The maximum round interval under churn, per member of the cluster. The interval doubles until it
/// reaches that maximum. Frequent rounds would be wasteful, because every in-flight update causes a
/// digest mismatch.
const CHURN_INTERVAL_PER_MEMBER: Duration = Duration::from_millis(4);

/// The maximum number of consecutive rounds at the minimum interval. If membership keeps changing
/// after that, the node runs rounds less often and relies on gossip to spread the updates.
const MAX_QUICK_ROUNDS: u32 = 5;

/// The rate limit for comparisons triggered by a digest mismatch or a returning member.
const EXCHANGE_RATE: Rate = Rate { per_second: 20, burst: 20 };

/// The rate limit for pages sent to one address. [`PAGE_RATE`] limits the total.
const PAGE_RATE_PER_ADDRESS: Rate = Rate { per_second: 200, burst: 100 };
const PAGE_RATE: Rate = Rate { per_second: 1_000, burst: 500 };
const MAX_PAGE_SOURCES: usize = 1_024;

/// The rate limit for rebroadcasting changes learnt from pages. If this node missed only a few
/// changes, other members may have missed them too. A large batch suggests that only this node was
/// behind, so most of it is not rebroadcast.
const REBROADCAST_RATE: Rate = Rate { per_second: 16, burst: 16 };

/// A page is treated as part of a bulk sync if it has more than this many changes within a hash
/// range narrower than [`BULK_RANGE_THRESHOLD`].
const BULK_CHANGES_THRESHOLD: usize = 16;
const BULK_RANGE_THRESHOLD: u128 = u128::MAX / 4;

#[derive(Debug)]
pub(crate) struct AntiEntropy {
    wait: Duration,
    /// Whether the view changed since the last round.
    changed: bool,
    /// The number of consecutive rounds in which the view changed.
    changed_rounds: u32,
    /// Whether a page contained changes since the last round. If so, the next round skips the
    /// digest and compares buckets directly.
    differed: bool,
    /// When a member or record last changed.
    changed_at: Instant,
    /// The time until which digest mismatches on Pings are ignored. `pause` is the length of the
    /// next such pause.
    pause_ends: Instant,
    pause: Duration,
    comparisons: TokenBucket,
    pages: RateLimiter,
    /// Page requests deferred by the rate limit.
    postponed: BTreeMap<Index, Postponed>,
    /// Rate-limits rebroadcasts of changes learnt from pages.
    spread: TokenBucket,
    /// The sender of the last page, and the end of that page's hash range.
    last_page: Option<(Index, NameHash)>,
    /// Whether the pages received so far cover every name hash up to `last_page`.
    is_gap_free: bool,
    /// When this node started the oldest comparison that is still unanswered.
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

    /// Returns whether the broadcast alone is enough to spread `change`, which is the case for a
    /// single process crash on a reliable network.
    ///
    /// Extra anti-entropy rounds would then cost a 128-node cluster about 700 datagrams and find
    /// nothing. A node that does miss the broadcast finds out from the digests carried by probes.
    fn broadcast_suffices(&self, change: &StatusChange, cx: &Context<'_>) -> bool {
        // Don't rely on the broadcast right after another change, since concurrent changes can
        // leave gaps in its coverage.
        if cx.now - self.changed_at < SETTLE_TIME {
            return false;
        }
        // Don't rely on the broadcast if a recent probe was slow, which suggests packet loss. At
        // 30% loss, quick rounds cut the 90th percentile detection time from 2.9 s to 1.9 s.
        if cx.local.health.longest_delay() >= cx.config.detector.min_retransmission_timeout() {
            return false;
        }
        let cause = cx.members.get(&change.id).and_then(|entry| cx.members.cause(entry));
        cause.is_some_and(|cause| cause.reason == DownReason::ProcessExited)
    }

    /// Schedules an early round, with jitter. Called when a member comes up or stops being up, or
    /// when this node's session changes.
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

    /// Notes that a member or a record has changed, so that digest mismatches are ignored while the
    /// change spreads.
    pub(crate) const fn note_change(&mut self, now: Instant) {
        self.changed_at = now;
        self.pause = SETTLE_TIME;
    }

    /// Resets the comparison backoff after a new message checkpoint. Unlike `note_change`, this
    /// does not delay comparisons. If it did, a steady stream of messages would prevent them from
    /// ever running.
    pub(crate) fn note_checkpoint(&mut self, now: Instant) {
        self.pause = SETTLE_TIME;
        self.pause_ends = self.pause_ends.min(now + SETTLE_TIME);
    }

    /// Defers the next round. Used when the embedder has preloaded every node with the same
    /// members.
    pub(crate) fn postpone_round(&mut self, cx: &mut Context<'_>) {
        self.wait = MAX_ROUND_INTERVAL;
        self.changed = false;
        let wait = MAX_ROUND_INTERVAL * cx.rng.random_range(1..=100) / 100;
        cx.timers.set(Timer::AntiEntropy, cx.now + wait);
    }

    /// Runs a round with a random member and schedules the next round.
    pub(crate) fn due(&mut self, cx: &mut Context<'_>) {
        let changed = std::mem::take(&mut self.changed);
        let differed = std::mem::take(&mut self.differed);
        self.changed_rounds = if changed { self.changed_rounds + 1 } else { 0 };
        self.wait = match self.changed_rounds {
            _ if cx.members.churn.slows_down(cx.now) => {
                (self.wait * 2).clamp(BUSY_ROUND_INTERVAL, longest_in_churn(cx))
            }
            0 if cx.local.readiness.awaits_member_list() => MIN_ROUND_INTERVAL,
            0 => (self.wait * 2).min(MAX_ROUND_INTERVAL),
            1..=MAX_QUICK_ROUNDS => MIN_ROUND_INTERVAL,
            _ => BUSY_ROUND_INTERVAL,
        };
        // With no peer available, leave the timer unset. It restarts when a member comes up.
        let Some(to) = cx.members.random_preferring_path(cx.rng).map(Entry::id) else { return };
        cx.act(Action::Mtu(MtuSignal::RoundStarted));
        cx.counters.sync_rounds += 1;
        if differed || cx.local.readiness.awaits_member_list() {
            self.compare(to, cx);
        } else {
            let digest = cx.cluster_digest().to_u64();
            cx.send_to(to, Body::Sync(SyncBody::Digest(digest)));
            if self.wait > BUSY_ROUND_INTERVAL
                && let Some(down) = cx.members.random_down(cx.rng)
            {
                ask_about(down, to, cx);
            }
        }
        let at = cx.now + cx.jittered(self.wait);
        cx.timers.set(Timer::AntiEntropy, at);
    }

    /// Starts a comparison if the digest piggybacked on a Ping differs from the local digest.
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

    /// Handles an anti-entropy message. `Node` has already applied its rows, and
    /// `differed` says whether they changed anything.
    pub(crate) fn handle_body(
        &mut self,
        body: SyncBody,
        from: Id,
        peer: &Peer,
        differed: bool,
        cx: &mut Context<'_>,
    ) {
        self.differed |= differed;
        match body {
            SyncBody::Digest(digest) => {
                if digest != cx.cluster_digest().to_u64() && self.may_compare(cx) {
                    cx.act(Action::Mtu(MtuSignal::PageRequested));
                    self.compare(from, cx);
                }
            }
            SyncBody::Buckets(theirs, longest) => {
                let buckets = cx.bucket_digests().differences(&theirs);
                // Reply even if no bucket differs: the empty page tells a joining node that its
                // member list is complete.
                let request = PageRequest { to: from, addr: peer.from, buckets, longest };
                self.serve_pages(request, None, cx);
            }
            SyncBody::Page(page) => {
                let downs = contested(&page.rows, cx);
                self.track_comparison(&page, from, &downs, cx);
                self.answer_page(&page, &downs, from, peer.from, cx);
            }
            // This page is short and is no part of a comparison, so it must not hide the loss of
            // long pages.
            SyncBody::QueryPage(page) => {
                let downs = contested(&page.rows, cx);
                self.answer_page(&page, &downs, from, peer.from, cx);
            }
            SyncBody::Next { buckets, above, longest } => {
                let request = PageRequest { to: from, addr: peer.from, buckets, longest };
                self.serve_pages(request, Some(above), cx);
            }
            SyncBody::Rows(rows) => {
                let downs = contested(&rows, cx);
                self.send_corrections(&downs, from, peer.from, cx);
            }
            SyncBody::Query { member, longest } => {
                let buckets = BucketSet::smallest_with(member);
                self.answer_query(PageRequest { to: from, addr: peer.from, buckets, longest }, cx);
            }
        }
    }

    /// Decides whether to rebroadcast a change learnt from `body`. `changes` is the total number of
    /// changes in the body. Each rebroadcast counts towards [`REBROADCAST_RATE`].
    pub(crate) fn spread_of_row(
        &mut self,
        body: &SyncBody,
        changes: usize,
        now: Instant,
    ) -> Spread {
        if let SyncBody::Page(page) = body
            && changes > BULK_CHANGES_THRESHOLD
            && page.up_to.distance_from(page.above.unwrap_or_default()) < BULK_RANGE_THRESHOLD
        {
            // Don't rebroadcast during a bulk sync. This node is only catching up on members that
            // the rest of the cluster already knows.
            return Spread::No;
        }
        if self.spread.allow(now) { Spread::Yes } else { Spread::No }
    }

    /// Syncs with a member that has come back up, since it may know members that this node does
    /// not.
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

    /// Starts a comparison by sending the local bucket digests to `to`.
    pub(crate) fn compare(&mut self, to: Id, cx: &mut Context<'_>) {
        cx.counters.sync_comparisons += 1;
        // If an earlier comparison went unanswered, ask for minimum-size pages in case the reply
        // exceeded the path MTU. MTU discovery may not notice, because it only reacts to frequent
        // losses. Without this fallback, one in five runs of the `narrow-tunnel` scenario never
        // converges.
        let is_repeated = cx.now - *self.unanswered_since.get_or_insert(cx.now) >= SETTLE_TIME;
        let longest = if is_repeated { MIN_DATAGRAM } else { cx.local.mtu };
        let longest = u16::try_from(longest).unwrap_or(u16::MAX);
        let bucket_bits = BucketBits::for_members(cx.members.up());
        let digests = cx.bucket_digests().shortened(bucket_bits, cx.rng.random());
        cx.send_to(to, Body::Sync(SyncBody::Buckets(Box::new(digests), longest)));
    }
}

/// Asks a random peer what it knows about `member`.
pub(crate) fn ask_a_peer_about(member: Id, cx: &mut Context<'_>) {
    let Some(member) = cx.members.get(&member) else { return };
    let Some(peer) = cx.members.random_preferring_path(cx.rng) else { return };
    ask_about(member, peer.id(), cx);
}

/// Returns the maximum round interval under churn.
fn longest_in_churn(cx: &Context<'_>) -> Duration {
    let members = u32::try_from(cx.members.up()).unwrap_or(u32::MAX);
    (CHURN_INTERVAL_PER_MEMBER * members).clamp(BUSY_ROUND_INTERVAL, MAX_ROUND_INTERVAL)
}
