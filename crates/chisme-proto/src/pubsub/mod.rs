//! Publish and subscribe: messages to all members. If one does not arrive, its readers are told that messages of its sender are missing.
//!
//! Each sender numbers its messages, and sends them until two others have them (`publish`). A node that gets a new one forwards it to its neighbours, once. It keeps the last
//! messages (`log`), sees from the numbers which ones it lacks, and asks others for them (`repair`). No later number shows
//! that the last message of a sender is missing. So nodes compare the last numbers of all senders for 100 s after
//! each message (`sequence_sync`). At rest, messages cost no bytes.

mod latest;
mod log;
mod publish;
mod repair;
mod sequence_sync;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, VecDeque};
use std::net::SocketAddr;
use std::time::Duration;

use crate::context::{Context, Spread, Timer};
use crate::limit::{Rate, RateLimiter};
use crate::membership::{LocalMember, Peer};
use crate::types::Id;
use crate::wire::envelope::MAX_DATAGRAM;
use crate::wire::{Body, MessageBody, MessagePart, Origin, encoded_len};
use crate::{Instant, MessageKind, NodeName, Output, Received, Usage};
use latest::{Latest, Put};
use log::{Log, MESSAGE_RETENTION};
use publish::{DeferredLatest, InFlight, MAX_IN_FLIGHT};
use repair::Gap;
use sequence_sync::Rounds;

/// How long a node waits after it has forwarded messages, and how many datagrams it then sends to each neighbour. Membership
/// needs room beside them.
const FORWARD_INTERVAL: Duration = Duration::from_millis(10);
const MAX_FORWARD_DATAGRAMS: usize = 4;

/// The limit of messages that wait to be forwarded. Others ask for the rest.
const MAX_PENDING: usize = 1_024;

/// The limit of senders, each in one session, whose last numbers are known.
const MAX_STREAMS: usize = 4_096;

/// Only the sender itself can say that so many of its messages are missing. A faulty member may have made up a number.
const MAX_NUMBER_JUMP: u64 = 1 << 20;

/// Datagrams with messages and numbers that answer others: to one address, and in all.
const ANSWER_RATE_PER_ADDRESS: Rate = Rate { per_second: 1_000, burst: 128 };
const ANSWER_RATE: Rate = Rate { per_second: 2_000, burst: 1_000 };
const MAX_ANSWERED: usize = 1_024;

pub(crate) struct PubSub {
    log: Log,
    streams: BTreeMap<Origin, Stream>,
    latest: Latest,
    /// New messages that wait to be forwarded.
    pending: VecDeque<(Origin, u64)>,
    forwarded: Instant,
    /// Messages of this node that wait until others have them, by the number of the first part.
    in_flight: BTreeMap<u64, InFlight>,
    /// Latest messages of this node that wait until it knows those of the others.
    deferred: Vec<DeferredLatest>,
    rounds: Rounds,
    answered: RateLimiter,
}

/// The numbers of one sender in one session.
#[derive(Debug)]
struct Stream {
    name: NodeName,
    /// The number of the next message for the readers.
    next: u64,
    /// The last number that is known.
    last: u64,
    /// Until when others may lack that message, so that all compare this number although the sender may be gone.
    needed_until: Instant,
    /// Since when this node knows all messages, or none if it does from the first one on.
    known_since: Option<Instant>,
    /// Set while the next message is missing.
    gap: Option<Gap>,
}

impl Origin {
    const fn of(local: &LocalMember) -> Self {
        Self { hash: local.hash, session: local.session }
    }
}

impl Stream {
    const fn new(name: NodeName, now: Instant) -> Self {
        Self { name, next: 1, last: 0, needed_until: now, known_since: None, gap: None }
    }
}

impl PubSub {
    pub(crate) fn new(now: Instant) -> Self {
        Self {
            log: Log::default(),
            streams: BTreeMap::new(),
            latest: Latest::default(),
            pending: VecDeque::new(),
            forwarded: now,
            in_flight: BTreeMap::new(),
            deferred: Vec::new(),
            rounds: Rounds::new(now),
            answered: RateLimiter::new(ANSWER_RATE_PER_ADDRESS, MAX_ANSWERED, ANSWER_RATE, now),
        }
    }

    pub(crate) fn usage(&self) -> [Usage; 7] {
        let [topics, bytes] = self.latest.usage();
        [
            self.log.usage(),
            topics,
            bytes,
            Usage::new("message_senders", self.streams.len(), MAX_STREAMS),
            Usage::new("messages_to_forward", self.pending.len(), MAX_PENDING),
            Usage::new("messages_under_way", self.in_flight.len(), MAX_IN_FLIGHT),
            self.answered.usage("addresses_sent_messages"),
        ]
    }

    /// Takes a datagram of a member.
    pub(crate) fn handle_body(
        &mut self,
        body: MessageBody,
        from: Id,
        peer: &Peer,
        cx: &mut Context<'_>,
    ) {
        match body {
            MessageBody::New(all) => {
                let sender = Origin { hash: peer.hash, session: peer.session };
                let mut numbers: Vec<u64> = Vec::new();
                for sent in all {
                    if sent.origin == sender {
                        numbers.push(sent.number);
                    }
                    self.handle_message(sent, from, peer, Spread::Yes, cx);
                }
                // The sender counts on those that stay here.
                numbers.retain(|number| self.has(sender, *number));
                if !numbers.is_empty() {
                    cx.send_to(from, Body::Message(MessageBody::Ack(numbers)));
                }
            }
            MessageBody::Repeated(all) => {
                for sent in all {
                    self.handle_message(sent, from, peer, Spread::No, cx);
                }
            }
            MessageBody::Ack(numbers) => self.acknowledged(&numbers, from, cx),
            MessageBody::Missing(ranges) => self.answer_missing(&ranges, from, peer.from, cx),
            MessageBody::Streams(page) => self.handle_streams(&page, from, peer, cx),
            MessageBody::Compare { after, age } => {
                let age = age.map(|millis| Duration::from_millis(millis.into()));
                if self.may_answer(peer.from, cx) {
                    let page = self.page(Some(after), age, cx);
                    cx.send_to(from, Body::Message(MessageBody::Streams(page)));
                }
            }
            MessageBody::RequestLatest => self.answer_latest(from, peer.from, cx),
            MessageBody::Latest(rows) => self.handle_latest(rows, from, peer, cx),
        }
    }

    /// Returns whether a message has arrived here.
    fn has(&self, origin: Origin, number: u64) -> bool {
        let is_done = self.streams.get(&origin).is_some_and(|stream| number < stream.next);
        is_done || self.log.get(origin, number).is_some()
    }

    fn handle_message(
        &mut self,
        sent: MessagePart,
        from: Id,
        peer: &Peer,
        spread: Spread,
        cx: &mut Context<'_>,
    ) {
        let MessagePart { origin, number, .. } = sent;
        if origin.hash == cx.local.hash {
            return self.handle_own_number(origin, number, cx);
        }
        self.begin(origin, number, cx);
        let Some(stream) = self.streams.get_mut(&origin) else {
            // Others know the name of the sender, and where its numbers begin for this node.
            return self.request_streams(from, 0, cx);
        };
        if number < stream.next || self.log.get(origin, number).is_some() {
            cx.counters.messages_doubled += 1;
            return;
        }
        let last = sent.last_part();
        if last > stream.last {
            let says_so_itself = peer.hash == origin.hash;
            if last - stream.last > MAX_NUMBER_JUMP && !says_so_itself {
                cx.counters.messages_refused += 1;
                return;
            }
            stream.last = last;
            stream.needed_until = cx.now + MESSAGE_RETENTION;
            self.rounds.begin_again(cx);
        }
        cx.counters.messages_received += 1;
        self.log.add(sent, cx.now);
        self.deliver(origin, cx);
        self.look_for_gap(origin, from, cx);
        if spread == Spread::Yes {
            self.forward_soon(origin, number, cx);
        }
    }

    /// Starts to follow a sender, unless this node is a newcomer and does not get the first message.
    fn begin(&mut self, origin: Origin, number: u64, cx: &Context<'_>) {
        if self.streams.contains_key(&origin) {
            return;
        }
        if number > 1 && self.rounds.is_newcomer(cx.now) {
            return;
        }
        if let Some(entry) = cx.members.find(origin.hash) {
            self.insert(origin, Stream::new(entry.name.clone(), cx.now), cx);
        }
    }

    /// Adds a sender. If there is no room, it replaces the one that was heard least lately, preferably one that is not up.
    fn insert(&mut self, origin: Origin, stream: Stream, cx: &Context<'_>) {
        if self.streams.len() >= MAX_STREAMS {
            let others = self.streams.iter().filter(|(other, _)| other.hash != cx.local.hash);
            let oldest =
                others.min_by_key(|(other, stream)| (is_up(other, cx), stream.needed_until));
            if let Some((&oldest, _)) = oldest {
                self.streams.remove(&oldest);
            }
        }
        self.streams.insert(origin, stream);
    }

    /// Somebody has a number of this node that it has not used yet. Others may take the next messages for old ones, so this
    /// node goes on above it.
    fn handle_own_number(&mut self, origin: Origin, number: u64, cx: &mut Context<'_>) {
        let known = self.streams.get(&origin).map_or(0, |stream| stream.last);
        if origin.session != cx.local.session || number <= known {
            return;
        }
        cx.counters.messages_refused += 1;
        if number - known <= MAX_NUMBER_JUMP {
            if known == 0 {
                self.insert(origin, Stream::new(cx.local.name.clone(), cx.now), cx);
            }
            if let Some(stream) = self.streams.get_mut(&origin) {
                stream.last = number;
                stream.next = number + 1;
            }
        }
    }

    /// Gives the readers all messages of a sender up to the first one that is missing.
    fn deliver(&mut self, origin: Origin, cx: &mut Context<'_>) {
        let Some(stream) = self.streams.get_mut(&origin) else { return };
        let first = stream.next;
        while let Some(sent) = self.log.get(origin, stream.next) {
            if sent.parts_before > 0 {
                // The readers know that a message is missing, because its first part is.
                stream.next += 1;
                continue;
            }
            let Some(data) = self.log.whole(sent) else { break };
            stream.next = sent.last_part() + 1;
            let mut kind = MessageKind::Once;
            if sent.version > 0 {
                match self.latest.put(&stream.name, sent) {
                    Put::Latest => kind = MessageKind::Latest,
                    Put::Outdated => continue,
                    Put::Full => {}
                }
            }
            cx.output(Output::Received(Received::Message(sent.to_message(
                &stream.name,
                kind,
                &data,
            ))));
        }
        if stream.next > stream.last {
            stream.gap = None;
        } else if stream.next > first
            && let Some(gap) = &mut stream.gap
        {
            gap.since = cx.now;
        }
    }

    /// Forwards a message at once, but not right after others.
    fn forward_soon(&mut self, origin: Origin, number: u64, cx: &mut Context<'_>) {
        if self.pending.len() < MAX_PENDING {
            self.pending.push_back((origin, number));
            cx.timers.set_earlier(Timer::Messages, cx.now.max(self.forwarded + FORWARD_INTERVAL));
        }
    }

    /// Forwards new messages to the neighbours of this node.
    fn forward(&mut self, cx: &mut Context<'_>) {
        if self.pending.is_empty() {
            return;
        }
        let due = self.forwarded + FORWARD_INTERVAL;
        if due > cx.now {
            return cx.timers.set_earlier(Timer::Messages, due);
        }
        let mut bundles = Bundles::new(MAX_FORWARD_DATAGRAMS, cx);
        while let Some(&(origin, number)) = self.pending.front() {
            if let Some(sent) = self.log.get(origin, number)
                && !bundles.add(sent)
            {
                break;
            }
            self.pending.pop_front();
        }
        for to in cx.members.neighbours(cx.local.hash) {
            for bundle in &bundles.full {
                cx.send_to(to, Body::Message(MessageBody::New(bundle.clone())));
            }
        }
        self.forwarded = cx.now;
        if !self.pending.is_empty() {
            cx.timers.set_earlier(Timer::Messages, cx.now + FORWARD_INTERVAL);
        }
    }

    /// Forwards messages, and asks for those that are missing.
    pub(crate) fn due(&mut self, cx: &mut Context<'_>) {
        self.publish_deferred(cx);
        self.repeat(cx);
        self.forward(cx);
        self.repair_gaps(cx);
    }

    fn may_answer(&mut self, addr: SocketAddr, cx: &mut Context<'_>) -> bool {
        let may = self.answered.allow(addr, cx.now);
        if !may {
            cx.counters.messages_limited += 1;
        }
        may
    }
}

/// Returns whether a sender is up in its session, or is this node.
fn is_up(origin: &Origin, cx: &Context<'_>) -> bool {
    if *origin == Origin::of(cx.local) {
        return true;
    }
    let entry = cx.members.in_session(origin.hash, origin.session);
    entry.is_some_and(|entry| entry.is_up())
}

/// Messages, divided among datagrams.
struct Bundles {
    full: Vec<Vec<MessagePart>>,
    most: usize,
    room: usize,
    left: usize,
}

impl Bundles {
    /// At most `most` datagrams.
    fn new(most: usize, cx: &Context<'_>) -> Self {
        Self { full: Vec::new(), most, room: Self::room(cx), left: 0 }
    }

    /// Returns the room for messages in one datagram.
    fn room(cx: &Context<'_>) -> usize {
        const VARIANT_AND_COUNT: usize = 4;
        cx.local.room_in(MAX_DATAGRAM) - VARIANT_AND_COUNT
    }

    /// Adds a message. Returns false if all datagrams are full.
    fn add(&mut self, sent: &MessagePart) -> bool {
        let len = encoded_len(sent);
        if len > self.room {
            // The name of this node is much longer than that of the sender. The receivers ask others.
            return true;
        }
        if len > self.left {
            if self.full.len() >= self.most {
                return false;
            }
            self.full.push(Vec::new());
            self.left = self.room;
        }
        self.left -= len;
        if let Some(last) = self.full.last_mut() {
            last.push(sent.clone());
        }
        true
    }
}
