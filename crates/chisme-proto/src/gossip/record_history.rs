//! Stores recent record deltas and versions, applies deltas in order, and answers requests.
//!
//! A large record takes several round trips to fetch, and its publisher may change it in the
//! meantime. The sender therefore keeps the version that it is serving, and the receiver buffers
//! the deltas that follow. Otherwise every change would restart the download.

use crate::content_log::ContentLog;
use crate::limit::{Rate, TokenBucket};
use crate::wire::{
    ContentId, ContentKind, Fragment, Item, Malformed, Origin, Published, Request, apply_delta,
    delta_leads_to,
};
use crate::{Instant, Usage};

/// The maximum total size of the stored deltas and old versions.
const MAX_HISTORY_BYTES: usize = 2 * 1024 * 1024;

/// The maximum number of deltas in one answer. A member that needs more gets the whole record
/// instead.
const MAX_DELTAS_PER_ANSWER: u64 = 16;

/// The rate limit for rebuilding records from deltas, in bytes. Even a 40-byte delta requires
/// decoding a whole record, so a faulty member could otherwise keep this node too busy to answer
/// probes.
const REBUILD_RATE: Rate = Rate { per_second: 8 << 20, burst: 16 << 20 };

/// The divisor applied to the rate limit cost of every delta in a chain except the first. This
/// discount helps a lagging node catch up.
///
/// A chain's result is verified and decoded only once. Each additional delta needs just a copy,
/// which is cheaper by at least this factor.
const COPY_SPEEDUP: usize = 16;

#[derive(Debug)]
pub(crate) struct RecordHistory {
    log: ContentLog<MAX_HISTORY_BYTES>,
    rebuilt: TokenBucket,
}

/// A record version rebuilt from deltas.
pub(crate) struct Rebuilt {
    pub(crate) version: u64,
    pub(crate) bytes: Vec<u8>,
}

impl RecordHistory {
    pub(crate) fn new(now: Instant) -> Self {
        Self { log: ContentLog::default(), rebuilt: TokenBucket::new(REBUILD_RATE, now) }
    }

    pub(crate) const fn usage(&self) -> Usage {
        self.log.usage("record_history_bytes")
    }

    pub(crate) fn delta(&self, origin: Origin, version: u64) -> Option<&[u8]> {
        self.log.get(&ContentId::delta(origin, version))
    }

    pub(crate) fn add_delta(&mut self, id: ContentId, delta: Vec<u8>, now: Instant) {
        self.log.add(id, delta.into(), now);
    }

    /// Applies consecutive deltas on top of `known`, or returns `None` if none could be applied.
    /// Deltas held back by the rate limit are retried on the next delta or anti-entropy round.
    pub(crate) fn rebuild(
        &mut self,
        origin: Origin,
        known: &Published,
        now: Instant,
    ) -> Result<Option<Rebuilt>, Malformed> {
        let mut rebuilt: Option<Rebuilt> = None;
        let mut last_delta: &[u8] = &[];
        for version in known.version + 1.. {
            let Some(delta) = self.log.get(&ContentId::delta(origin, version)) else { break };
            let (old, cost) = match &rebuilt {
                None => (&*known.encoded, known.encoded.len()),
                Some(last) => (&*last.bytes, last.bytes.len() / COPY_SPEEDUP),
            };
            if !self.rebuilt.allow_many((cost + delta.len()) as u64, now) {
                break;
            }
            rebuilt = Some(Rebuilt { version, bytes: apply_delta(old, delta)? });
            last_delta = delta;
        }
        match rebuilt {
            Some(last) if !delta_leads_to(last_delta, &last.bytes) => Err(Malformed),
            rebuilt => Ok(rebuilt),
        }
    }

    /// Returns the fragments that answer a request for a record or a delta. `current` is the latest
    /// version that this node has.
    pub(crate) fn answer(
        &mut self,
        request: &Request,
        current: &Published,
        now: Instant,
    ) -> Vec<Item> {
        let id = request.id;
        if current.version < id.number {
            return Vec::new();
        }
        let is_continued = !request.received.is_empty();
        if is_continued && let Some(content) = self.log.get(&id) {
            return request.answer(id, content);
        }
        if id.kind == ContentKind::Delta
            && let Some(items) = self.answer_with_deltas(request, current.version)
        {
            return items;
        }
        let id = ContentId::record(id.origin, current.version);
        if Fragment::all(id, &current.encoded).nth(1).is_some() {
            self.log.add(id, current.encoded.clone(), now);
        }
        request.answer(id, &current.encoded)
    }

    /// Returns the requested delta, and the first fragment of each later delta up to `current`.
    /// Returns `None` if one of them is missing.
    fn answer_with_deltas(&self, request: &Request, current: u64) -> Option<Vec<Item>> {
        let first = request.id;
        if current - first.number >= MAX_DELTAS_PER_ANSWER {
            return None;
        }
        let mut items = request.answer(first, self.log.get(&first)?);
        for version in first.number + 1..=current {
            let id = ContentId::delta(first.origin, version);
            items.push(Item::Requested(Fragment::of(id, self.log.get(&id)?, 0)));
        }
        Some(items)
    }
}
