//! Compares the last numbers of all senders, because no later message shows that the last one of a sender is missing.
//!
//! After each message, and when a member comes up, a node tells two others the last numbers that it knows: after 200 ms, and
//! then after pauses that double. After about 100 s it is silent. If the digests still differ, the other one asks for more rows.

use std::cmp::Reverse;
use std::net::SocketAddr;
use std::time::Duration;

use super::latest::Put;
use super::log::MESSAGE_RETENTION;
use super::{MAX_NUMBER_JUMP, PubSub, Stream, is_up};
use crate::context::{Context, Spread, Timer};
use crate::limit::{Rate, TokenBucket};
use crate::membership::{Entry, Peer, StatusChange};
use crate::types::{Digest, Id, NameHash};
use crate::wire::envelope::MAX_DATAGRAM;
use crate::wire::{
    Body, LatestRow, MessageBody, MissingRange, Origin, StreamPage, StreamRow, encoded_len,
};
use crate::{Instant, MessageKind, Output, Received};

/// The first pause between two rounds.
const MIN_ROUND_INTERVAL: Duration = Duration::from_millis(200);

/// How many rows a node tells without being asked.
const UNSOLICITED_ROWS: usize = 8;

/// If nobody has told a newcomer any numbers for so long, there were no messages before it came.
const NEWCOMER_TIMEOUT: Duration = Duration::from_secs(10);

/// A newcomer may be up for others long before it knows them, if their answers are lost. After this time they would call it
/// down.
const MAX_NEWCOMER_AGE: Duration = Duration::from_secs(30);

/// How long a message may be on its way to the member that is asked.
const TRANSIT_MARGIN: Duration = Duration::from_secs(2);

/// How long the numbers of a sender are known that is not up any more.
const STREAM_RETENTION: Duration = Duration::from_secs(3_600);

/// After that time, nobody needs the last number of a sender that is not up any more.
const DEPARTED_SENDER_TIMEOUT: Duration = Duration::from_secs(600);

/// Requests for rows.
const REQUEST_RATE: Rate = Rate { per_second: 10, burst: 10 };

/// While messages are on their way, any two members know different numbers. So a node that knows more than the other one
/// asks it no more often than this.
const BUSY_REQUEST_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Debug)]
pub(super) struct Rounds {
    pause: Duration,
    /// When this node started, not its rounds.
    started: Instant,
    /// When this node met its first member.
    joined: Option<Instant>,
    /// Whether this node has yet to learn from which numbers on messages concern it.
    is_newcomer: bool,
    /// Whether this node was cut off or stopped, so that it may lack messages of senders that are gone.
    pub(super) was_away: bool,
    /// Whether the member that answers now does not know where the numbers of some senders begin for this node.
    lacks_start: bool,
    /// Whether this node has had the same latest messages as another member.
    pub(super) knows_latest: bool,
    requests: TokenBucket,
    requested_at: Instant,
}

impl Rounds {
    pub(super) fn new(now: Instant) -> Self {
        Self {
            pause: MIN_ROUND_INTERVAL,
            started: now,
            joined: None,
            is_newcomer: true,
            was_away: false,
            lacks_start: false,
            knows_latest: false,
            requests: TokenBucket::new(REQUEST_RATE, now),
            requested_at: now,
        }
    }

    pub(super) fn begin_again(&mut self, cx: &mut Context<'_>) {
        self.pause = MIN_ROUND_INTERVAL;
        cx.timers.set_earlier(Timer::MessageNumbers, cx.now + MIN_ROUND_INTERVAL);
    }

    pub(super) fn is_newcomer(&self, now: Instant) -> bool {
        let Some(joined) = self.joined else { return true };
        self.is_newcomer && now.saturating_since(joined) < NEWCOMER_TIMEOUT
    }

    /// Returns whether this node needs the numbers of all senders, not only of those that changed last.
    fn needs_all(&self, now: Instant) -> bool {
        self.was_away || self.is_newcomer(now)
    }

    /// Returns how long others may have counted this node as up. None if it is no newcomer.
    fn age(&self, now: Instant) -> Option<Duration> {
        self.is_newcomer(now).then(|| now.saturating_since(self.started).min(MAX_NEWCOMER_AGE))
    }
}

impl PubSub {
    /// A member has come up. If it was down here before, this node may have been cut off, and asks for all numbers.
    pub(crate) fn on_change(&mut self, change: &StatusChange, cx: &mut Context<'_>) {
        if !change.changes_who_is_up || !change.status.is_up() {
            return;
        }
        self.rounds.joined.get_or_insert(cx.now);
        if !change.is_join_or_leave {
            self.rounds.was_away = true;
        }
        if !self.streams.is_empty() || !self.latest.is_empty() {
            self.rounds.begin_again(cx);
        }
        if cx.members.up() == 1 {
            self.resume_repairs(cx);
        }
    }

    /// Tells two members the last numbers that this node knows.
    pub(crate) fn announce_numbers(&mut self, cx: &mut Context<'_>) {
        self.log.tidy(cx.now);
        let now = cx.now;
        self.streams.retain(|origin, stream| {
            is_up(origin, cx) || now.saturating_since(stream.needed_until) < STREAM_RETENTION
        });
        let page = self.page(None, None, cx);
        if self.rounds.was_away
            && let Some(member) = cx.members.random_reached(cx.rng).map(Entry::id)
        {
            self.request_streams(member, 0, cx);
        }
        if !page.rows.is_empty() || !self.latest.is_empty() {
            let successor = cx.members.up_after(cx.local.hash).next().map(Entry::id);
            let random = cx.members.random_reached(cx.rng).map(Entry::id);
            let is_same = successor == random;
            for to in [successor, random.filter(|_| !is_same)].into_iter().flatten() {
                cx.send_to(to, Body::Message(MessageBody::Streams(page.clone())));
            }
        }
        self.rounds.pause *= 2;
        if self.rounds.pause <= MESSAGE_RETENTION {
            let at = cx.now + cx.jittered(self.rounds.pause);
            cx.timers.set(Timer::MessageNumbers, at);
        }
    }

    /// Returns the digest of the last numbers of all senders that are up, or whose last message others may lack.
    fn digest(&self, cx: &Context<'_>) -> u64 {
        let mut digest = Digest::default();
        for (origin, stream) in &self.streams {
            if stream.last > 0 && (stream.needed_until > cx.now || is_up(origin, cx)) {
                digest.add(origin.hash, origin.session, stream.last);
            }
        }
        digest.to_u64()
    }

    /// Returns the last numbers without the first `after` rows, or the eight that changed last if nobody has asked. `age` says how long
    /// a newcomer may have been up for others.
    pub(super) fn page(
        &self,
        after: Option<u16>,
        age: Option<Duration>,
        cx: &Context<'_>,
    ) -> StreamPage {
        const FIELDS: usize = 32;
        let mut streams: Vec<(&Origin, &Stream)> = self.streams.iter().collect();
        streams.retain(|(_, stream)| stream.last > 0);
        streams.sort_by_key(|(origin, stream)| (Reverse(stream.needed_until), **origin));
        let most = if after.is_some() { usize::MAX } else { UNSOLICITED_ROWS };
        let mut page = StreamPage {
            digest: self.digest(cx),
            latest: self.latest.digest(),
            after,
            is_last: !self.rounds.is_newcomer(cx.now),
            rows: Vec::new(),
        };
        let mut room = cx.local.room() - FIELDS;
        for (origin, stream) in streams.into_iter().skip(after.unwrap_or(0).into()) {
            let row = StreamRow {
                name: stream.name.clone(),
                session: origin.session,
                last: stream.last,
                first: age.map_or(0, |age| self.first_for(*origin, stream, age, cx.now)),
                needed_for: u8::try_from((stream.needed_until - cx.now).as_secs()).unwrap_or(0),
            };
            let len = encoded_len(&row);
            if len > room || page.rows.len() >= most {
                page.is_last = false;
                break;
            }
            room -= len;
            page.rows.push(row);
        }
        page
    }

    /// Returns the first number of a sender that concerns a newcomer, or 0 if this node does not know it.
    fn first_for(&self, origin: Origin, stream: &Stream, age: Duration, now: Instant) -> u64 {
        if stream.known_since.is_some_and(|since| now.saturating_since(since) < age) {
            return 0;
        }
        let time = age + TRANSIT_MARGIN;
        let range = MissingRange { origin, first: 1, last: stream.last };
        let first = self.log.first_within(&range, time, now).unwrap_or(stream.last + 1);
        // The next message may have been published in that time, too.
        if stream.gap.is_some() { first.min(stream.next) } else { first }
    }

    /// Takes the last numbers that a member knows.
    pub(super) fn handle_streams(
        &mut self,
        page: &StreamPage,
        from: Id,
        peer: &Peer,
        cx: &mut Context<'_>,
    ) {
        let mut is_ahead = false;
        for row in &page.rows {
            let origin = Origin { hash: NameHash::of(&row.name), session: row.session };
            if origin.hash == cx.local.hash {
                self.handle_own_number(origin, row.last, cx);
            } else {
                self.handle_row(origin, row, from, peer, cx);
            }
            is_ahead |= self.streams.get(&origin).is_some_and(|stream| stream.last > row.last);
        }
        if page.latest == self.latest.digest() {
            self.rounds.knows_latest = true;
            cx.timers.set_earlier(Timer::Messages, cx.now);
        } else if self.rounds.requests.allow(cx.now) {
            cx.send_to(from, Body::Message(MessageBody::RequestLatest));
        }
        let needs_all = self.rounds.needs_all(cx.now);
        let differs = page.digest != self.digest(cx);
        // If this node knows more than the other one, that may explain the difference.
        let has_waited = cx.now.saturating_since(self.rounds.requested_at) >= BUSY_REQUEST_INTERVAL;
        match page.after {
            None if needs_all || (differs && (!is_ahead || has_waited)) => {
                self.request_streams(from, 0, cx);
            }
            Some(_) if page.is_last => {
                self.rounds.is_newcomer &= self.rounds.lacks_start;
                self.rounds.was_away = false;
            }
            Some(after) if !page.rows.is_empty() && (needs_all || differs) => {
                let rows = u16::try_from(page.rows.len()).unwrap_or(u16::MAX);
                self.request_streams(from, after.saturating_add(rows), cx);
            }
            _ => {}
        }
    }

    fn handle_row(
        &mut self,
        origin: Origin,
        row: &StreamRow,
        from: Id,
        peer: &Peer,
        cx: &mut Context<'_>,
    ) {
        let needed_until =
            cx.now + Duration::from_secs(row.needed_for.into()).min(MESSAGE_RETENTION);
        if !self.streams.contains_key(&origin) {
            let mut stream = Stream::new(row.name.clone(), cx.now);
            stream.needed_until = needed_until;
            if self.rounds.is_newcomer(cx.now) {
                if row.first == 0 {
                    // Another member may know it.
                    self.rounds.lacks_start = true;
                    return;
                }
                stream.next = row.first;
                stream.last = row.first - 1;
                stream.known_since = if row.first > 1 { Some(self.rounds.started) } else { None };
            } else if is_long_gone(&origin, cx) {
                // This node has forgotten it, and newcomers have not yet.
                return;
            }
            self.insert(origin, stream, cx);
        }
        let Some(stream) = self.streams.get_mut(&origin) else { return };
        if row.last <= stream.last {
            return;
        }
        if row.last - stream.last > MAX_NUMBER_JUMP && peer.hash != origin.hash {
            cx.counters.messages_refused += 1;
            return;
        }
        stream.last = row.last;
        stream.needed_until = needed_until;
        self.rounds.begin_again(cx);
        self.look_for_gap(origin, from, cx);
    }

    /// Asks a member for more of the last numbers that it knows.
    pub(super) fn request_streams(&mut self, to: Id, after: u16, cx: &mut Context<'_>) {
        if self.rounds.requests.allow(cx.now) {
            if after == 0 {
                self.rounds.lacks_start = false;
                self.rounds.requested_at = cx.now;
            }
            let age = self.rounds.age(cx.now);
            let age = age.map(|age| u32::try_from(age.as_millis()).unwrap_or(u32::MAX));
            cx.send_to(to, Body::Message(MessageBody::Compare { after, age }));
        }
    }

    /// Sends all latest messages.
    pub(super) fn answer_latest(&mut self, to: Id, addr: SocketAddr, cx: &mut Context<'_>) {
        const VARIANT_AND_COUNT: usize = 4;
        let room = cx.local.room_in(MAX_DATAGRAM) - VARIANT_AND_COUNT;
        let mut bundles: Vec<Vec<LatestRow>> = Vec::new();
        let mut left = 0;
        for row in self.latest.rows() {
            let len = encoded_len(row);
            if len > room {
                // The name of this node is much longer than that of the sender.
                continue;
            }
            if len > left {
                bundles.push(Vec::new());
                left = room;
            }
            left -= len;
            if let Some(last) = bundles.last_mut() {
                last.push(row.clone());
            }
        }
        for rows in bundles {
            if self.may_answer(addr, cx) {
                cx.send_to(to, Body::Message(MessageBody::Latest(rows)));
            }
        }
    }

    /// Takes the latest messages that a member knows.
    pub(super) fn handle_latest(
        &mut self,
        rows: Vec<LatestRow>,
        reported_by: Id,
        peer: &Peer,
        cx: &mut Context<'_>,
    ) {
        for LatestRow { from, sent } in rows {
            let stream = self.streams.get(&sent.origin);
            if stream.is_some_and(|stream| sent.number >= stream.next) {
                // The earlier messages of its sender come first.
                self.handle_message(sent, reported_by, peer, Spread::No, cx);
                continue;
            }
            if self.latest.put(&from, &sent) == Put::Latest {
                let message = sent.to_message(&from, MessageKind::Latest, &sent.data);
                cx.output(Output::Received(Received::Message(message)));
                self.rounds.begin_again(cx);
            }
        }
    }
}

/// Returns whether a sender ended long ago, or was replaced.
fn is_long_gone(origin: &Origin, cx: &Context<'_>) -> bool {
    if is_up(origin, cx) {
        return false;
    }
    let entry = cx.members.find(origin.hash);
    entry.is_some_and(|entry| cx.now.saturating_since(entry.since) >= DEPARTED_SENDER_TIMEOUT)
}
