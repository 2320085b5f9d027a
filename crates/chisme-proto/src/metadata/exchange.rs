//! Handles what members send about records: fragments, offers and requests.

use std::net::SocketAddr;
use std::sync::Arc;

use super::Metadata;
use super::fetch::{InsertOutcome, StartOutcome};
use crate::context::{Context, Spread, Timer};
use crate::types::{Id, NameHash};
use crate::wire::envelope::MAX_DATAGRAM;
use crate::wire::{
    Body, Published, RecordBody, RecordKey, RecordPart, RecordRequest, RecordRow, Stamp, SyncPage,
    encoded_len, fragments,
};

/// The maximum length of the counts of the three lists.
const COUNTS_BYTES: usize = 9;

/// The limit of datagrams with requests that answer one datagram.
const MAX_ANSWER_DATAGRAMS: usize = 4;

/// Datagrams about records for one member, filled one after another.
struct Outbox {
    bodies: Vec<RecordBody>,
    room: usize,
    left: usize,
    most: usize,
}

impl Outbox {
    /// At most `most` datagrams.
    fn new(most: usize, cx: &Context<'_>) -> Self {
        // Fragments have a fixed length, also if long datagrams get lost.
        let room = cx.local.room_in(MAX_DATAGRAM) - COUNTS_BYTES;
        Self { bodies: Vec::new(), room, left: 0, most }
    }

    /// Returns the datagram that has room for an item of this length, or none if all are full.
    fn body_for(&mut self, item_len: usize) -> Option<&mut RecordBody> {
        if self.left < item_len {
            if self.bodies.len() >= self.most {
                return None;
            }
            self.bodies.push(RecordBody::default());
            self.left = self.room;
        }
        debug_assert!(item_len <= self.left, "every item fits a datagram");
        self.left -= item_len;
        self.bodies.last_mut()
    }

    /// Offers a record. Returns false if there is no room.
    fn add_offer(&mut self, row: RecordRow) -> bool {
        let Some(body) = self.body_for(encoded_len(&row)) else { return false };
        body.offers.push(row);
        true
    }

    /// Adds a fragment of a record. Returns false if there is no room.
    fn add_part(&mut self, row: RecordRow, index: u8, bytes: &[u8]) -> bool {
        let part = RecordPart { row, index, bytes: bytes.into() };
        let Some(body) = self.body_for(encoded_len(&part)) else { return false };
        body.parts.push(part);
        true
    }

    /// Asks for fragments of a record. If there is no room, they are asked for when they are overdue.
    fn add_request(&mut self, request: RecordRequest) {
        if let Some(body) = self.body_for(encoded_len(&request)) {
            body.requests.push(request);
        }
    }

    fn send(&self, to: Id, cx: &mut Context<'_>) {
        for body in &self.bodies {
            cx.send_to(to, Body::Record(body.clone()));
        }
    }
}

impl Metadata {
    /// Forwards new records to the neighbours of this node: as many as fit one datagram. The others wait.
    pub(super) fn forward(&mut self, cx: &mut Context<'_>) {
        if self.updates.is_empty() || cx.members.up() == 0 {
            self.updates.clear();
            return;
        }
        let mut outbox = Outbox::new(1, cx);
        while let Some(hash) = self.updates.pop_first() {
            let Some(published) = self.published(hash, cx) else { continue };
            let row = row(hash, &published);
            let fits = match published.fragment(0) {
                Some(whole) if fragments(row.len) == 1 => outbox.add_part(row, 0, whole),
                _ => outbox.add_offer(row),
            };
            if !fits {
                self.updates.insert(hash);
                break;
            }
        }
        for to in cx.members.neighbours(cx.local.hash) {
            outbox.send(to, cx);
        }
    }

    /// Takes records, and fragments of them, from a member. Returns the records that are whole now, each with its owner.
    pub(crate) fn handle_parts(
        &mut self,
        parts: &[RecordPart],
        cx: &mut Context<'_>,
    ) -> Vec<(Id, Arc<Published>)> {
        let mut records = Vec::new();
        for part in parts {
            records.extend(self.handle_part(part, cx));
        }
        records
    }

    /// Answers the offers and the requests of a member.
    pub(crate) fn answer(
        &mut self,
        body: &RecordBody,
        from: Id,
        addr: SocketAddr,
        cx: &mut Context<'_>,
    ) {
        let mut outbox = Outbox::new(MAX_ANSWER_DATAGRAMS, cx);
        for &row in &body.offers {
            self.fetch_if_new(row, from, Spread::Yes, &mut outbox, cx);
        }
        outbox.send(from, cx);
        self.answer_requests(&body.requests, from, addr, cx);
        if self.fetches.is_empty() && std::mem::take(&mut self.had_no_room) {
            // Anti-entropy finds the records that are still missing.
            cx.timers.set_earlier(Timer::AntiEntropy, cx.now);
        }
    }

    /// Asks for the records that are newer in a page.
    pub(crate) fn handle_page(&mut self, page: &SyncPage, from: Id, cx: &mut Context<'_>) {
        let mut outbox = Outbox::new(MAX_ANSWER_DATAGRAMS, cx);
        for row in page.rows.iter().filter(|row| row.version > 0) {
            let stamp = Stamp { session: row.update.session, version: row.version };
            let key = RecordKey { hash: row.update.hash(), stamp };
            let row = RecordRow { key, len: row.len };
            self.fetch_if_new(row, from, Spread::No, &mut outbox, cx);
        }
        outbox.send(from, cx);
    }

    /// Takes a record, or a fragment of one. Returns the record if it is whole now.
    fn handle_part(
        &mut self,
        part: &RecordPart,
        cx: &mut Context<'_>,
    ) -> Option<(Id, Arc<Published>)> {
        let RecordRow { key, len } = part.row;
        if !is_new(&key, cx) {
            return None;
        }
        match self.fetches.put(part, cx.now) {
            InsertOutcome::Whole { bytes, spread } => self.accept_record(&key, bytes, spread, cx),
            InsertOutcome::Taken => None,
            // An unrequested record: an update that spreads.
            InsertOutcome::Useless
                if fragments(len) == 1 && part.bytes.len() == usize::from(len) =>
            {
                self.fetches.end(key.hash);
                self.accept_record(&key, part.bytes.to_vec(), true, cx)
            }
            InsertOutcome::Useless => {
                cx.counters.records_refused += 1;
                None
            }
        }
    }

    /// Reads a record. If `spread` is set, this node forwards it.
    fn accept_record(
        &mut self,
        key: &RecordKey,
        bytes: Vec<u8>,
        spread: bool,
        cx: &mut Context<'_>,
    ) -> Option<(Id, Arc<Published>)> {
        let owner = cx.members.find(key.hash)?.id();
        let published = match &cx.config.shared_records {
            Some(shared) => shared.read(key, bytes),
            None => Published::read(key.stamp, bytes),
        };
        let Ok(published) = published else {
            cx.counters.records_refused += 1;
            return None;
        };
        if spread {
            self.spread(key.hash, cx);
        }
        Some((owner, published))
    }

    /// A member has this record. If it is new, this node asks for it.
    fn fetch_if_new(
        &mut self,
        row: RecordRow,
        from: Id,
        spread: Spread,
        outbox: &mut Outbox,
        cx: &mut Context<'_>,
    ) {
        if !is_new(&row.key, cx) {
            return;
        }
        match self.fetches.begin(row, from, spread == Spread::Yes, cx.now) {
            StartOutcome::Request(request) => {
                outbox.add_request(request);
                super::tick_soon(cx);
            }
            StartOutcome::InFlight => {}
            StartOutcome::Full => {
                self.had_no_room = true;
                cx.counters.record_fetches_dropped += 1;
            }
        }
    }

    /// Asks again for what did not come.
    pub(super) fn retry_fetches(&mut self, cx: &mut Context<'_>) {
        let (again, given_up) = self.fetches.overdue(cx.now);
        cx.counters.record_fetches_dropped += given_up;
        let mut wanted = Vec::new();
        for (to, request) in again {
            if is_new(&request.key, cx) {
                wanted.push((to, request));
            } else {
                self.fetches.end(request.key.hash);
            }
        }
        wanted.sort_by_key(|(to, request)| (to.index, request.key.hash));
        for to_one in wanted.chunk_by(|(one, _), (next, _)| one == next) {
            let mut outbox = Outbox::new(MAX_ANSWER_DATAGRAMS, cx);
            for &(_, request) in to_one {
                outbox.add_request(request);
            }
            outbox.send(to_one[0].0, cx);
        }
    }

    /// Sends what is asked for, as far as the limits go. The member asks again for the rest.
    fn answer_requests(
        &mut self,
        requests: &[RecordRequest],
        to: Id,
        addr: SocketAddr,
        cx: &mut Context<'_>,
    ) {
        let mut outbox = Outbox::new(usize::MAX, cx);
        for request in requests {
            let hash = request.key.hash;
            let Some(published) = self.published(hash, cx) else { continue };
            let row = row(hash, &published);
            if published.stamp > request.key.stamp {
                outbox.add_offer(row);
            }
            if published.stamp != request.key.stamp {
                continue;
            }
            for index in 0..fragments(row.len) {
                if request.missing >> index & 1 == 0 {
                    continue;
                }
                let Some(bytes) = published.fragment(index) else { continue };
                if self.served.allow(addr, cx.now) {
                    outbox.add_part(row, index, bytes);
                } else {
                    cx.counters.record_fragments_limited += 1;
                }
            }
        }
        outbox.send(to, cx);
    }
}

/// Returns whether a record is new: of a member that is known, in its present session.
fn is_new(key: &RecordKey, cx: &Context<'_>) -> bool {
    let Some(entry) = cx.members.in_session(key.hash, key.stamp.session) else { return false };
    entry.version() < key.stamp.version
}

fn row(hash: NameHash, published: &Published) -> RecordRow {
    RecordRow { key: RecordKey { hash, stamp: published.stamp }, len: published.len() }
}
