//! Transfers records and messages between two members: requests them, reassembles their fragments, and answers requests.
//!
//! This component does not interpret the content. `Node` decides what to request, and supplies the content for answers.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::context::{Context, Spread, Timer};
use crate::limit::{Rate, RateLimiter};
use crate::membership::Entry;
use crate::types::{Id, Index};
use crate::wire::envelope::MIN_DATAGRAM;
use crate::wire::{Body, ContentId, Fragment, FragmentSet, Item, Request, pack};
use crate::{Instant, Usage};

/// The limits of records and messages that are fetched at one time, and of the bytes that their fragments take.
const MAX_FETCHES: usize = 4_096;
const MAX_PARTIAL_BYTES: usize = 1024 * 1024;

/// How long a fetch waits for a fragment before it asks the next member, and how often in a row it does so.
const RETRY_INTERVAL: Duration = Duration::from_millis(200);
const MAX_TRIES: usize = 15;

/// The datagrams that this component sends: to one address, and in all.
const RATE_PER_ADDRESS: Rate = Rate { per_second: 1_000, burst: 128 };
const RATE: Rate = Rate { per_second: 2_000, burst: 1_000 };
const MAX_ADDRESSES: usize = 1_024;

/// Whom a fetch asks, in turn. The source may be unreachable, or lack the content itself.
const HOLDERS: [Holder; 5] =
    [Holder::Source, Holder::Source, Holder::Owner, Holder::LastHeard, Holder::Random];

#[derive(Clone, Copy)]
enum Holder {
    Source,
    Owner,
    LastHeard,
    Random,
}

#[derive(Debug)]
pub(crate) struct Transfer {
    fetches: BTreeMap<ContentId, Fetch>,
    /// The length of the buffers of all fetches.
    partial_bytes: usize,
    sent: RateLimiter,
}

/// A record or message that this node lacks.
#[derive(Debug)]
struct Fetch {
    /// Empty until the first fragment tells its length.
    buffer: Vec<u8>,
    received: FragmentSet,
    /// Whether the broadcast has brought a fragment or an offer, so that this node forwards the content.
    spread: Spread,
    /// The member that has told this node of it.
    source: Id,
    request_at: Instant,
    /// The requests since the last fragment.
    tries: usize,
}

/// A record or message whose fragments have all arrived.
pub(crate) struct Content {
    pub(crate) bytes: Vec<u8>,
    pub(crate) spread: Spread,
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

    /// Requests a record or message that `source` knows of, unless that is under way.
    pub(crate) fn fetch(
        &mut self,
        id: ContentId,
        source: Id,
        spread: Spread,
        cx: &mut Context<'_>,
    ) {
        if let Some(fetch) = self.fetches.get_mut(&id) {
            if spread == Spread::Yes {
                fetch.spread = Spread::Yes;
            }
            return;
        }
        if self.fetches.len() >= MAX_FETCHES {
            cx.counters.fetches_dropped += 1;
            return;
        }
        let fetch = Fetch {
            buffer: Vec::new(),
            received: FragmentSet::NONE,
            spread,
            source,
            request_at: cx.now,
            tries: 0,
        };
        self.fetches.insert(id, fetch);
        cx.timers.set_earlier(Timer::Fetch, cx.now);
    }

    /// Takes a fragment of content that this node lacks. Returns the content if it is complete now.
    pub(crate) fn add(
        &mut self,
        fragment: Fragment,
        from: Id,
        spread: Spread,
        cx: &mut Context<'_>,
    ) -> Option<Content> {
        let id = fragment.id;
        if fragment.bytes.len() == usize::from(fragment.len) {
            self.end(&id);
            return Some(Content { bytes: fragment.bytes.into(), spread });
        }
        self.fetch(id, from, spread, cx);
        let fetch = self.fetches.get_mut(&id)?;
        let len = usize::from(fragment.len);
        if fetch.buffer.len() != len {
            let partial_bytes = self.partial_bytes - fetch.buffer.len() + len;
            if partial_bytes > MAX_PARTIAL_BYTES {
                fetch.request_at = cx.now + RETRY_INTERVAL;
                return None;
            }
            self.partial_bytes = partial_bytes;
            fetch.buffer = vec![0; len];
            fetch.received = FragmentSet::NONE;
        }
        if fetch.received.contains(fragment.index) {
            return None;
        }
        fetch.buffer[fragment.range()].copy_from_slice(&fragment.bytes);
        fetch.received.insert(fragment.index);
        fetch.source = from;
        fetch.tries = 0;
        // The other fragments are on their way.
        fetch.request_at = cx.now + RETRY_INTERVAL;
        if !fetch.received.is_complete(fragment.len) {
            return None;
        }
        let fetch = self.end(&id)?;
        Some(Content { bytes: fetch.buffer, spread: fetch.spread })
    }

    /// Sends the requests that are due. Ends the fetches that are no longer needed, or that nobody answers.
    pub(crate) fn due(
        &mut self,
        is_needed: impl Fn(&ContentId, &Context<'_>) -> bool,
        cx: &mut Context<'_>,
    ) {
        let mut ended = Vec::new();
        let mut requests: BTreeMap<Index, (Id, Vec<Item>)> = BTreeMap::new();
        let mut random = None;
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
            let holder = match HOLDERS[fetch.tries % HOLDERS.len()] {
                Holder::Source => cx.members.exactly(&fetch.source),
                Holder::Owner => cx.members.in_session(id.origin.hash, id.origin.session),
                Holder::LastHeard => {
                    cx.local.health.last_sender().and_then(|hash| cx.members.find(hash))
                }
                Holder::Random => None,
            };
            let holder = match holder {
                Some(holder) if holder.is_up() => Some(holder),
                _ => *random.get_or_insert_with(|| cx.members.random_reached(cx.rng)),
            };
            fetch.tries += 1;
            fetch.request_at = cx.now + RETRY_INTERVAL;
            cx.timers.set_earlier(Timer::Fetch, fetch.request_at);
            if let Some(to) = holder.map(Entry::id) {
                let (_, items) = requests.entry(to.index).or_insert((to, Vec::new()));
                items.push(Item::Request(Request { id: *id, received: fetch.received }));
            }
        }
        for id in &ended {
            self.end(id);
        }
        for (to, items) in requests.into_values() {
            self.send(to, &items, cx);
        }
    }

    /// Sends items to one member, as far as the rate limits allow. The datagrams are short: they often repeat what a
    /// tunnel has dropped for its length (`narrow-tunnel`).
    pub(crate) fn send(&mut self, to: Id, items: &[Item], cx: &mut Context<'_>) {
        let Some(member) = cx.members.exactly(&to) else { return };
        let Some(addr) = cx.local.address_of(member) else { return };
        for list in pack(items, cx.local.room_in(MIN_DATAGRAM)) {
            if !self.sent.allow(addr, cx.now) {
                cx.counters.transfers_limited += 1;
                return;
            }
            cx.send_to(to, Body::Transfer(list.to_vec()));
        }
    }

    fn end(&mut self, id: &ContentId) -> Option<Fetch> {
        let fetch = self.fetches.remove(id)?;
        self.partial_bytes -= fetch.buffer.len();
        Some(fetch)
    }
}

/// Returns the fragments of `content` that answer a request. `id` may name a newer record than the requested one.
pub(crate) fn answer(
    request: &Request,
    id: ContentId,
    content: &[u8],
) -> impl Iterator<Item = Item> {
    let received = if id == request.id { request.received } else { FragmentSet::NONE };
    let lacking = Fragment::all(id, content).filter(move |one| !received.contains(one.index));
    lacking.map(Item::Requested)
}
