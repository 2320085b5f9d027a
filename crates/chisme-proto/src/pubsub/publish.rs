//! Publishes the messages of this node: divides long ones into parts, and sends them again until others have them.

use std::time::Duration;

use super::log::MESSAGE_RETENTION;
use super::{Bundles, PubSub, Stream};
use crate::context::{Context, Timer};
use crate::membership::Entry;
use crate::types::{Id, Index, MAX_LATEST_MESSAGE_BYTES, MAX_MESSAGE_BYTES, MAX_TOPIC_BYTES};
use crate::wire::{MAX_MESSAGE_NUMBER, MAX_PART_BYTES, MessagePart, Origin, encoded_len};
use crate::{Instant, MessageKind, Output, PublishError, RequestId};

/// The limit of messages of this node that wait until others have them.
pub(super) const MAX_IN_FLIGHT: usize = 64;

/// How long a message may be under way, and how often it is sent again.
const CONFIRMATION_TIMEOUT: Duration = Duration::from_secs(5);
const RETRANSMIT_INTERVAL: Duration = Duration::from_millis(200);

/// How many members must have a message. After a while one is enough, because others may be frozen, or have no path to this node.
const CONFIRMATIONS: usize = 2;
const SINGLE_CONFIRMATION_AFTER: Duration = Duration::from_secs(1);

/// How long a node tries to learn the latest messages of the others before it publishes its own first one.
const LATEST_SYNC_TIMEOUT: Duration = Duration::from_secs(2);

/// A message of this node.
#[derive(Debug)]
pub(super) struct InFlight {
    request: RequestId,
    pub(super) since: Instant,
    sent: Instant,
    /// For each part, the members that have it.
    parts: Vec<Vec<Index>>,
}

/// A latest message of a node that does not know the present one yet.
#[derive(Debug)]
pub(super) struct DeferredLatest {
    request: RequestId,
    since: Instant,
    topic: String,
    data: Vec<u8>,
}

impl InFlight {
    /// Returns whether enough members have a part of the message.
    fn is_confirmed(&self, part: &[Index], cx: &Context<'_>) -> bool {
        let has_waited = cx.now.saturating_since(self.since) >= SINGLE_CONFIRMATION_AFTER;
        let wanted = if has_waited { 1 } else { CONFIRMATIONS };
        part.len() >= wanted.min(cx.members.up())
    }
}

impl PubSub {
    /// Publishes a message. The answer comes when two neighbours have it, or one after a second.
    pub(crate) fn publish(
        &mut self,
        request: RequestId,
        topic: String,
        data: Vec<u8>,
        kind: MessageKind,
        cx: &mut Context<'_>,
    ) {
        let is_early = !self.rounds.knows_latest && cx.members.up() > 0;
        if kind == MessageKind::Latest && is_early && self.deferred.len() < MAX_IN_FLIGHT {
            self.deferred.push(DeferredLatest { request, since: cx.now, topic, data });
            return cx.timers.set_earlier(Timer::Messages, cx.now);
        }
        self.publish_now(request, topic, &data, kind, cx);
    }

    /// Publishes the latest messages that wait, as soon as this node knows those of the others. Otherwise an older one with a
    /// higher version would replace them.
    pub(super) fn publish_deferred(&mut self, cx: &mut Context<'_>) {
        let Some(first) = self.deferred.first() else { return };
        let is_late = cx.now.saturating_since(first.since) >= LATEST_SYNC_TIMEOUT;
        if !self.rounds.knows_latest && !is_late {
            if let Some(member) = cx.members.random_reached(cx.rng).map(Entry::id) {
                self.request_streams(member, 0, cx);
            }
            return cx.timers.set_earlier(Timer::Messages, cx.now + RETRANSMIT_INTERVAL);
        }
        for DeferredLatest { request, topic, data, .. } in std::mem::take(&mut self.deferred) {
            self.publish_now(request, topic, &data, MessageKind::Latest, cx);
        }
    }

    fn publish_now(
        &mut self,
        request: RequestId,
        topic: String,
        data: &[u8],
        kind: MessageKind,
        cx: &mut Context<'_>,
    ) {
        let parts = match self.prepare(topic, data, kind, cx) {
            Ok(parts) => parts,
            Err(error) => return cx.output(Output::Published { request, result: Err(error) }),
        };
        let origin = Origin::of(cx.local);
        let first = self.streams.get(&origin).map_or(0, |stream| stream.last) + 1;
        let count = parts.len();
        if !self.streams.contains_key(&origin) {
            self.insert(origin, Stream::new(cx.local.name.clone(), cx.now), cx);
        }
        if let Some(stream) = self.streams.get_mut(&origin) {
            stream.last += count as u64;
            stream.needed_until = cx.now + MESSAGE_RETENTION;
        }
        for part in parts {
            self.log.add(part, cx.now);
        }
        self.deliver(origin, cx);
        cx.counters.messages_published += 1;
        if cx.members.up() == 0 {
            return cx.output(Output::Published { request, result: Ok(()) });
        }
        let in_flight =
            InFlight { request, since: cx.now, sent: cx.now, parts: vec![Vec::new(); count] };
        self.in_flight.insert(first, in_flight);
        cx.timers.set_earlier(Timer::Messages, cx.now + RETRANSMIT_INTERVAL);
        for number in first..first + count as u64 {
            self.forward_soon(origin, number, cx);
        }
        self.rounds.begin_again(cx);
    }

    /// Returns the parts of the next message of this node, or why it cannot be sent.
    fn prepare(
        &self,
        topic: String,
        data: &[u8],
        kind: MessageKind,
        cx: &Context<'_>,
    ) -> Result<Vec<MessagePart>, PublishError> {
        if topic.is_empty() || topic.len() > MAX_TOPIC_BYTES {
            return Err(PublishError::Topic);
        }
        let len = topic.len() + data.len();
        if len > MAX_MESSAGE_BYTES {
            return Err(PublishError::TooLong(len));
        }
        if self.in_flight.len() >= MAX_IN_FLIGHT {
            return Err(PublishError::Busy);
        }
        let mut version = 0;
        if kind == MessageKind::Latest {
            if len > MAX_LATEST_MESSAGE_BYTES {
                return Err(PublishError::LatestTooLong(len));
            }
            if !self.latest.has_room(&topic, len) {
                return Err(PublishError::TooManyTopics);
            }
            version = self.latest.next_version(&topic);
            if version >= MAX_MESSAGE_NUMBER {
                // A faulty member has made up the last one. Others would refuse the next.
                return Err(PublishError::TooManyTopics);
            }
        }
        let origin = Origin::of(cx.local);
        let number = self.streams.get(&origin).map_or(0, |stream| stream.last) + 1;
        let mut part = MessagePart {
            origin,
            number,
            parts_before: 0,
            parts_after: 0,
            version,
            topic,
            data: Box::default(),
        };
        if kind == MessageKind::Latest {
            part.data = data.into();
            // It also travels with the name of this node.
            let name_len = 2 + cx.local.name.as_str().len();
            let fits = encoded_len(&part) + name_len <= Bundles::room(cx);
            return if fits { Ok(vec![part]) } else { Err(PublishError::LatestTooLong(len)) };
        }
        let room = MAX_PART_BYTES - part.topic.len();
        let count = data.len().div_ceil(room).max(1);
        let mut parts = Vec::new();
        for before in 0..count {
            let end = data.len().min((before + 1) * room);
            part.data = data[before * room..end].into();
            part.parts_before = u8::try_from(before).unwrap_or(u8::MAX);
            part.parts_after = u8::try_from(count - 1 - before).unwrap_or(u8::MAX);
            parts.push(part.clone());
            part.number += 1;
        }
        Ok(parts)
    }

    /// A member has messages of this node.
    pub(super) fn acknowledged(&mut self, numbers: &[u64], from: Id, cx: &mut Context<'_>) {
        for &number in numbers {
            let mut up_to = self.in_flight.range_mut(..=number);
            let Some((&first, message)) = up_to.next_back() else { continue };
            let Some(has_part) = message.parts.get_mut((number - first) as usize) else { continue };
            if !has_part.contains(&from.index) {
                has_part.push(from.index);
            }
            if message.parts.iter().all(|part| message.is_confirmed(part, cx)) {
                let request = message.request;
                self.in_flight.remove(&first);
                cx.output(Output::Published { request, result: Ok(()) });
            }
        }
    }

    /// Sends messages of this node again that too few members have.
    pub(super) fn repeat(&mut self, cx: &mut Context<'_>) {
        let origin = Origin::of(cx.local);
        let mut ended = Vec::new();
        let mut again = Vec::new();
        for (&first, message) in &mut self.in_flight {
            let lacking = message.parts.iter().zip(first..);
            let lacking = lacking.filter(|(part, _)| !message.is_confirmed(part, cx));
            let lacking: Vec<u64> = lacking.map(|(_, number)| number).collect();
            if lacking.is_empty() {
                ended.push((first, Ok(())));
            } else if cx.now.saturating_since(message.since) >= CONFIRMATION_TIMEOUT {
                ended.push((first, Err(PublishError::NotConfirmed)));
            } else if cx.now.saturating_since(message.sent) >= RETRANSMIT_INTERVAL {
                message.sent = cx.now;
                again.extend(lacking);
            }
        }
        for (first, result) in ended {
            if let Some(InFlight { request, .. }) = self.in_flight.remove(&first) {
                cx.output(Output::Published { request, result });
            }
        }
        for number in again {
            // A long message may need more time than that for its first way.
            if !self.pending.contains(&(origin, number)) {
                self.forward_soon(origin, number, cx);
            }
        }
        if !self.in_flight.is_empty() {
            cx.timers.set_earlier(Timer::Messages, cx.now + RETRANSMIT_INTERVAL);
        }
    }

    /// This node has another session, in which its numbers begin again.
    pub(crate) fn restart(&mut self, cx: &mut Context<'_>) {
        for (_, InFlight { request, .. }) in std::mem::take(&mut self.in_flight) {
            cx.output(Output::Published { request, result: Err(PublishError::NotConfirmed) });
        }
    }
}
