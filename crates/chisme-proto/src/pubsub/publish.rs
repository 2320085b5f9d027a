//! Publishes the messages of this node: divides long ones into parts, and sends them again until others have them.

use std::time::Duration;

use super::log::KEPT_FOR;
use super::{Bundles, Messages, Stream};
use crate::context::{Context, Timer};
use crate::membership::Entry;
use crate::types::{Id, Index, MAX_LATEST_MESSAGE_BYTES, MAX_MESSAGE_BYTES, MAX_TOPIC_BYTES};
use crate::wire::{MAX_NUMBER, MAX_PART_BYTES, Origin, Sent, encoded_len};
use crate::{Instant, MessageKind, Output, PublishError, RequestId};

/// The limit of messages of this node that wait until others have them.
pub(super) const MAX_UNDER_WAY: usize = 64;

/// How long a message may be under way, and how often it is sent again.
const CONFIRMED_WITHIN: Duration = Duration::from_secs(5);
const REPEAT: Duration = Duration::from_millis(200);

/// How many members must have a message. After a while one is enough, because others may be frozen, or have no path to this node.
const CONFIRMATIONS: usize = 2;
const ONE_IS_ENOUGH_AFTER: Duration = Duration::from_secs(1);

/// How long a node tries to learn the latest messages of the others before it publishes its own first one.
const LATEST_WITHIN: Duration = Duration::from_secs(2);

/// A message of this node.
#[derive(Debug)]
pub(super) struct UnderWay {
    request: RequestId,
    pub(super) since: Instant,
    sent: Instant,
    /// For each part, the members that have it.
    parts: Vec<Vec<Index>>,
}

/// A latest message of a node that does not know the present one yet.
#[derive(Debug)]
pub(super) struct Early {
    request: RequestId,
    since: Instant,
    topic: String,
    data: Vec<u8>,
}

impl UnderWay {
    /// Returns whether enough members have a part of the message.
    fn is_confirmed(&self, part: &[Index], cx: &Context<'_>) -> bool {
        let has_waited = cx.now.saturating_since(self.since) >= ONE_IS_ENOUGH_AFTER;
        let wanted = if has_waited { 1 } else { CONFIRMATIONS };
        part.len() >= wanted.min(cx.members.up())
    }
}

impl Messages {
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
        if kind == MessageKind::Latest && is_early && self.early.len() < MAX_UNDER_WAY {
            self.early.push(Early { request, since: cx.now, topic, data });
            return cx.timers.set_earlier(Timer::Messages, cx.now);
        }
        self.publish_now(request, topic, &data, kind, cx);
    }

    /// Publishes the latest messages that wait, as soon as this node knows those of the others. Otherwise an older one with a
    /// higher version would replace them.
    pub(super) fn publish_early(&mut self, cx: &mut Context<'_>) {
        let Some(first) = self.early.first() else { return };
        let is_late = cx.now.saturating_since(first.since) >= LATEST_WITHIN;
        if !self.rounds.knows_latest && !is_late {
            if let Some(member) = cx.members.random_reached(cx.rng).map(Entry::id) {
                self.ask_streams(member, 0, cx);
            }
            return cx.timers.set_earlier(Timer::Messages, cx.now + REPEAT);
        }
        for Early { request, topic, data, .. } in std::mem::take(&mut self.early) {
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
        let origin = Origin::of(cx.me);
        let first = self.streams.get(&origin).map_or(0, |stream| stream.last) + 1;
        let count = parts.len();
        if !self.streams.contains_key(&origin) {
            self.insert(origin, Stream::new(cx.me.name.clone(), cx.now), cx);
        }
        if let Some(stream) = self.streams.get_mut(&origin) {
            stream.last += count as u64;
            stream.needed_until = cx.now + KEPT_FOR;
        }
        for part in parts {
            self.log.add(part, cx.now);
        }
        self.hand_out(origin, cx);
        cx.counters.messages_published += 1;
        if cx.members.up() == 0 {
            return cx.output(Output::Published { request, result: Ok(()) });
        }
        let under_way =
            UnderWay { request, since: cx.now, sent: cx.now, parts: vec![Vec::new(); count] };
        self.under_way.insert(first, under_way);
        cx.timers.set_earlier(Timer::Messages, cx.now + REPEAT);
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
    ) -> Result<Vec<Sent>, PublishError> {
        if topic.is_empty() || topic.len() > MAX_TOPIC_BYTES {
            return Err(PublishError::Topic);
        }
        let len = topic.len() + data.len();
        if len > MAX_MESSAGE_BYTES {
            return Err(PublishError::TooLong(len));
        }
        if self.under_way.len() >= MAX_UNDER_WAY {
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
            if version >= MAX_NUMBER {
                // A faulty member has made up the last one. Others would refuse the next.
                return Err(PublishError::TooManyTopics);
            }
        }
        let origin = Origin::of(cx.me);
        let number = self.streams.get(&origin).map_or(0, |stream| stream.last) + 1;
        let mut part = Sent {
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
            let name_len = 2 + cx.me.name.as_str().len();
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
            let mut up_to = self.under_way.range_mut(..=number);
            let Some((&first, message)) = up_to.next_back() else { continue };
            let Some(has_part) = message.parts.get_mut((number - first) as usize) else { continue };
            if !has_part.contains(&from.index) {
                has_part.push(from.index);
            }
            if message.parts.iter().all(|part| message.is_confirmed(part, cx)) {
                let request = message.request;
                self.under_way.remove(&first);
                cx.output(Output::Published { request, result: Ok(()) });
            }
        }
    }

    /// Sends messages of this node again that too few members have.
    pub(super) fn repeat(&mut self, cx: &mut Context<'_>) {
        let origin = Origin::of(cx.me);
        let mut ended = Vec::new();
        let mut again = Vec::new();
        for (&first, message) in &mut self.under_way {
            let lacking = message.parts.iter().zip(first..);
            let lacking = lacking.filter(|(part, _)| !message.is_confirmed(part, cx));
            let lacking: Vec<u64> = lacking.map(|(_, number)| number).collect();
            if lacking.is_empty() {
                ended.push((first, Ok(())));
            } else if cx.now.saturating_since(message.since) >= CONFIRMED_WITHIN {
                ended.push((first, Err(PublishError::NotConfirmed)));
            } else if cx.now.saturating_since(message.sent) >= REPEAT {
                message.sent = cx.now;
                again.extend(lacking);
            }
        }
        for (first, result) in ended {
            if let Some(UnderWay { request, .. }) = self.under_way.remove(&first) {
                cx.output(Output::Published { request, result });
            }
        }
        for number in again {
            // A long message may need more time than that for its first way.
            if !self.news.contains(&(origin, number)) {
                self.forward_soon(origin, number, cx);
            }
        }
        if !self.under_way.is_empty() {
            cx.timers.set_earlier(Timer::Messages, cx.now + REPEAT);
        }
    }

    /// This node has another session, in which its numbers begin again.
    pub(crate) fn restart(&mut self, cx: &mut Context<'_>) {
        for (_, UnderWay { request, .. }) in std::mem::take(&mut self.under_way) {
            cx.output(Output::Published { request, result: Err(PublishError::NotConfirmed) });
        }
    }
}
