//! Transfers records and messages between two members: requests them, reassembles their fragments,
//! and answers requests.
//!
//! A delta counts as a record here. This component does not interpret the content. `Node` decides
//! what to request, and supplies the content for answers.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::time::Duration;

use crate::context::{Context, Spread, Timer};
use crate::limit::{Rate, RateLimiter};
use crate::membership::Entry;
use crate::types::{Id, Index, MAX_PUBLISHED_BYTES};
use crate::wire::envelope::MIN_DATAGRAM;
use crate::wire::{
    Body, ContentId, ContentKind, Fragment, FragmentSet, Item, Origin, Request, pack,
};
use crate::{Instant, Usage};

/// The maximum number of concurrent fetches.
const MAX_FETCHES: usize = 4_096;

/// The maximum total size of the reassembly buffers. Records may use only half, so that a joining
/// node can still receive large messages while it downloads records.
const MAX_PARTIAL_BYTES: usize = 2 * 1024 * 1024;

/// The total number of record fragments requested at a time across all fetches. It is chosen so
/// that the replies fit in a default socket receive buffer, with room to spare for probes.
const WINDOW: usize = 256;

/// The bounds on one fetch's share of [`WINDOW`]. The minimum covers a small record, and the
/// maximum covers a whole message.
const MIN_SHARE: u8 = 3;
const MAX_SHARE: u8 = 64;

/// The maximum number of members waiting for one record. Matches the maximum neighbour count.
const MAX_WAITING: usize = 32;

/// How long a fetch waits for a fragment before retrying. It gives up after [`MAX_TRIES`] requests
/// without progress.
const RETRY_INTERVAL: Duration = Duration::from_millis(200);
const MAX_TRIES: usize = 15;

/// The rate limit for datagrams sent to one address. [`RATE`] limits the total.
const RATE_PER_ADDRESS: Rate = Rate { per_second: 1_000, burst: 128 };
const RATE: Rate = Rate { per_second: 2_000, burst: 1_000 };
const MAX_ADDRESSES: usize = 1_024;

/// The members that a fetch tries, in order. Fallbacks are needed because the source may be
/// unreachable, or may not have the content itself.
const HOLDERS: [Holder; 5] =
    [Holder::Source, Holder::Source, Holder::Publisher, Holder::LastHeard, Holder::Random];

#[derive(Clone, Copy)]
enum Holder {
    Source,
    Publisher,
    LastHeard,
    Random,
}

#[derive(Debug)]
pub(crate) struct Transfer {
    fetches: BTreeMap<ContentId, Fetch>,
    /// The total size of all reassembly buffers.
    partial_bytes: usize,
    sent: RateLimiter,
}

/// An in-progress download of a record or message.
#[derive(Debug)]
struct Fetch {
    /// The content length, known once the first fragment arrives.
    len: Option<usize>,
    /// The reassembly buffer. Allocated when a fragment arrives, if the memory limit allows.
    buffer: Vec<u8>,
    received: FragmentSet,
    /// Whether to rebroadcast the content. Set if a fragment or an offer arrived by broadcast.
    spread: Spread,
    /// The member that announced the content, or that sent the latest fragment.
    source: Id,
    request_at: Instant,
    /// The index of the last fragment covered by the latest request.
    last_requested: Option<u16>,
    /// The number of requests sent since a new fragment last arrived.
    tries: usize,
    waiting: Vec<Waiting>,
}

/// A request that is deferred until this node has finished fetching the record itself.
#[derive(Debug)]
pub(crate) struct Waiting {
    pub(crate) member: Id,
    pub(crate) request: Request,
}

/// A record or message whose fragments have all arrived.
pub(crate) struct Content {
    pub(crate) bytes: Vec<u8>,
    pub(crate) spread: Spread,
    pub(crate) waiting: Vec<Waiting>,
}

impl Fetch {
    fn new(source: Id, now: Instant) -> Self {
        Self {
            len: None,
            buffer: Vec::new(),
            received: FragmentSet::default(),
            spread: Spread::No,
            source,
            request_at: now,
            last_requested: None,
            tries: 0,
            waiting: Vec::new(),
        }
    }

    fn note_spread(&mut self, spread: Spread) {
        if spread == Spread::Yes {
            self.spread = Spread::Yes;
        }
    }

    /// Stores a fragment. If it is the last of the requested batch, the next request becomes due
    /// immediately.
    fn store(&mut self, fragment: &Fragment, from: Id, now: Instant) {
        let len = fragment.content_len();
        if self.buffer.len() != len {
            self.buffer = vec![0; len];
            self.received = FragmentSet::default();
        }
        if self.received.contains(fragment.index) {
            return;
        }
        self.buffer[fragment.range()].copy_from_slice(&fragment.bytes);
        self.received.insert(fragment.index);
        self.source = from;
        self.tries = 0;
        let is_last = fragment.range().end == len;
        let ends_answer = self.last_requested.is_some_and(|last| is_last || fragment.index == last);
        self.request_at = if ends_answer { now } else { now + RETRY_INTERVAL };
    }

    /// Returns the request for the next `limit` missing fragments.
    fn request(&mut self, id: ContentId, limit: u8) -> Request {
        let missing = self.received.missing(self.len.unwrap_or(MAX_PUBLISHED_BYTES));
        self.last_requested = missing.take(limit.into()).last();
        Request { id, received: self.received.clone(), limit }
    }
}

impl Transfer {
    pub(crate) fn new(now: Instant) -> Self {
        Self {
            fetches: BTreeMap::new(),
            partial_bytes: 0,
            sent: RateLimiter::new(RATE_PER_ADDRESS, MAX_ADDRESSES, RATE, now),
        }
    }

    pub(crate) fn usage(&self) -> [Usage; 3] {
        [
            Usage::new("fetches", self.fetches.len(), MAX_FETCHES),
            Usage::new("fetch_bytes", self.partial_bytes, MAX_PARTIAL_BYTES),
            self.sent.usage("addresses_sent_transfers"),
        ]
    }

    /// Starts fetching a record or message from `source`, unless a fetch is already in progress.
    pub(crate) fn fetch(
        &mut self,
        id: ContentId,
        source: Id,
        spread: Spread,
        cx: &mut Context<'_>,
    ) {
        let mut fetch = self.end(&id).unwrap_or_else(|| Fetch::new(source, cx.now));
        fetch.note_spread(spread);
        if !cx.members.in_session(id.origin.hash, id.origin.session).is_some_and(Entry::is_up) {
            // The publisher has departed, and the earlier source may have gone with it.
            fetch.source = source;
            fetch.tries = 0;
        }
        self.keep(id, fetch, cx);
    }

    /// Returns whether a full record, as opposed to a delta, is being fetched for `origin`.
    pub(crate) fn is_fetching_record(&self, origin: Origin) -> bool {
        self.fetches.range(versions_of(origin)).next().is_some()
    }

    /// Defers a request until this node has finished fetching the record itself.
    ///
    /// A join or a leave spreads faster than the member's record, so requests often arrive early.
    /// Dropping them would add a retry delay at every hop.
    pub(crate) fn answer_later(&mut self, request: Request, member: Id) {
        let whole = self.fetches.range(versions_of(request.id.origin)).next();
        let id = whole.map_or(request.id, |(id, _)| *id);
        let Some(fetch) = self.fetches.get_mut(&id) else { return };
        fetch.waiting.retain(|waiting| waiting.member != member);
        if fetch.waiting.len() < MAX_WAITING {
            fetch.waiting.push(Waiting { member, request });
        }
    }

    /// Adds a received fragment to its fetch. Returns the content once it is complete.
    pub(crate) fn add(
        &mut self,
        fragment: Fragment,
        from: Id,
        spread: Spread,
        cx: &mut Context<'_>,
    ) -> Option<Content> {
        let id = fragment.id;
        let len = fragment.content_len();
        let answered = self.end(&id).or_else(|| self.end_answered_by(&id));
        let mut fetch = answered.unwrap_or_else(|| Fetch::new(from, cx.now));
        fetch.note_spread(spread);
        fetch.len = Some(len);
        let is_whole = fragment.bytes.len() == len;
        if is_whole || fetch.buffer.len() == len || has_room(id.kind, len, self.partial_bytes) {
            fetch.store(&fragment, from, cx.now);
            if fetch.received.missing(len).next().is_none() {
                let Fetch { buffer, spread, waiting, .. } = fetch;
                return Some(Content { bytes: buffer, spread, waiting });
            }
        } else {
            fetch.buffer = Vec::new();
            fetch.received = FragmentSet::default();
            fetch.request_at = cx.now + RETRY_INTERVAL;
        }
        self.keep(id, fetch, cx);
        None
    }

    /// Removes and returns a fetch that the record `id` makes obsolete, that is, a fetch of an
    /// older version or of a delta that the record already includes.
    fn end_answered_by(&mut self, id: &ContentId) -> Option<Fetch> {
        if id.kind != ContentKind::Record {
            return None;
        }
        let records = ContentId::record(id.origin, 0)..=*id;
        let deltas = ContentId::delta(id.origin, 0)..=ContentId::delta(id.origin, id.number);
        let mut older = self.fetches.range(records).chain(self.fetches.range(deltas));
        let (&answered, _) = older.find(|(_, fetch)| fetch.buffer.is_empty())?;
        self.end(&answered)
    }

    /// Sends due requests and drops fetches that are no longer needed or have run out of retries.
    pub(crate) fn due(
        &mut self,
        is_needed: impl Fn(&ContentId, &Context<'_>) -> bool,
        cx: &mut Context<'_>,
    ) {
        let mut ended = Vec::new();
        let mut requests: BTreeMap<Index, (Id, Vec<Item>)> = BTreeMap::new();
        let mut random = None;
        let share = WINDOW / self.fetches.len().max(1);
        let share = share.clamp(MIN_SHARE.into(), MAX_SHARE.into()) as u8;
        for (id, fetch) in &mut self.fetches {
            if fetch.request_at > cx.now {
                cx.timers.set_earlier(Timer::Fetch, fetch.request_at);
                continue;
            }
            if !is_needed(id, cx) {
                ended.push(*id);
                continue;
            }
            if fetch.tries == MAX_TRIES {
                cx.counters.fetches_dropped += 1;
                ended.push(*id);
                continue;
            }
            fetch.request_at = cx.now + RETRY_INTERVAL;
            cx.timers.set_earlier(Timer::Fetch, fetch.request_at);
            if let Some(len) = fetch.len
                && fetch.buffer.is_empty()
                && !has_room(id.kind, len, self.partial_bytes)
            {
                continue;
            }
            let holder = match HOLDERS[fetch.tries % HOLDERS.len()] {
                Holder::Source => cx.members.get(&fetch.source),
                Holder::Publisher => cx.members.in_session(id.origin.hash, id.origin.session),
                Holder::LastHeard => {
                    cx.local.health.last_sender().and_then(|hash| cx.members.find(hash))
                }
                Holder::Random => None,
            };
            let holder = match holder {
                Some(holder) if holder.may_be_running(cx.now) => Some(holder),
                _ => *random.get_or_insert_with(|| cx.members.random_preferring_path(cx.rng)),
            };
            fetch.tries += 1;
            // Exempt messages from the shared window, because one missing message blocks the
            // delivery of later messages.
            let limit = if id.kind == ContentKind::Message { MAX_SHARE } else { share };
            if let Some(to) = holder.map(Entry::id) {
                let (_, items) = requests.entry(to.index).or_insert((to, Vec::new()));
                items.push(Item::Request(fetch.request(*id, limit)));
            }
        }
        for id in &ended {
            self.end(id);
        }
        for (to, items) in requests.into_values() {
            self.send(to, &items, cx);
        }
    }

    /// Sends items to one member, dropping any that exceed the rate limit.
    ///
    /// Uses minimum-size datagrams, because the member often needs the items after missing a
    /// broadcast that was too large for the path MTU (see the `narrow-tunnel` scenario).
    pub(crate) fn send(&mut self, to: Id, items: &[Item], cx: &mut Context<'_>) {
        let Some(member) = cx.members.get(&to) else { return };
        let Some(addr) = cx.local.address_of(member) else { return };
        for list in pack(items, cx.local.room_in(MIN_DATAGRAM)) {
            if !self.sent.allow(addr, cx.now) {
                cx.counters.transfers_limited += 1;
                return;
            }
            cx.send_to(to, Body::Transfer(list.to_vec()));
        }
    }

    fn keep(&mut self, id: ContentId, fetch: Fetch, cx: &mut Context<'_>) {
        if self.fetches.len() >= MAX_FETCHES {
            cx.counters.fetches_dropped += 1;
            return;
        }
        self.partial_bytes += fetch.buffer.len();
        cx.timers.set_earlier(Timer::Fetch, fetch.request_at);
        self.fetches.insert(id, fetch);
    }

    fn end(&mut self, id: &ContentId) -> Option<Fetch> {
        let fetch = self.fetches.remove(id)?;
        self.partial_bytes -= fetch.buffer.len();
        Some(fetch)
    }
}

/// Returns whether a new reassembly buffer of `len` bytes fits within the memory limit.
fn has_room(kind: ContentKind, len: usize, partial_bytes: usize) -> bool {
    let limit = match kind {
        ContentKind::Message => MAX_PARTIAL_BYTES,
        ContentKind::Record | ContentKind::Delta => MAX_PARTIAL_BYTES / 2,
    };
    partial_bytes + len <= limit
}

fn versions_of(origin: Origin) -> RangeInclusive<ContentId> {
    ContentId::record(origin, 0)..=ContentId::record(origin, u64::MAX)
}
