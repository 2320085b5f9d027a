//! Publishes the messages of this node, retransmits them until members confirm them, and announces checkpoints.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use super::PubSub;
use super::missed::Doubt;
use crate::context::{Action, Context, Timer};
use crate::membership::{Entry, RunTime};
use crate::types::{Id, Index, MAX_MESSAGE_BYTES, MAX_TOPIC_BYTES};
use crate::wire::{Checkpoint, ContentId, Item, message_to_bytes};
use crate::{Instant, NodeState, Output, PublishError, RequestId, Usage};

/// The limit of messages of this node that wait to be sent or confirmed.
const MAX_IN_FLIGHT: usize = 64;

/// Further messages wait while so many bytes are unconfirmed. Otherwise a burst of long ones would overflow the queue of the
/// broadcast, and push the first ones out of the log.
const SEND_WINDOW_BYTES: usize = 32 * 1024;

/// How long a message waits to be sent, and then for its confirmation.
const PUBLISH_TIMEOUT: Duration = Duration::from_secs(5);
const RETRANSMIT_INTERVAL: Duration = Duration::from_millis(200);

/// How many members must have a message. After a while one is enough, because others may be frozen, or have no path to this node.
const CONFIRMATIONS: usize = 2;
const SINGLE_CONFIRMATION_AFTER: Duration = Duration::from_secs(1);

/// How soon a checkpoint follows a message, and the minimum time between two checkpoints. Each checkpoint changes the
/// digests of all members.
const CHECKPOINT_DELAY: Duration = Duration::from_millis(300);
const CHECKPOINT_INTERVAL: Duration = Duration::from_secs(2);

/// The messages of this node that have no answer yet.
#[derive(Debug, Default)]
pub(super) struct Outbox {
    /// It goes on in a new session, so that readers see a gap where the messages of the old session are.
    last_number: u64,
    /// The messages that wait for the join or for the send window, the oldest first.
    waiting: VecDeque<Waiting>,
    /// The messages that wait for their confirmation, by number.
    in_flight: BTreeMap<u64, InFlight>,
    next_checkpoint: Instant,
}

#[derive(Debug)]
struct Waiting {
    request: RequestId,
    since: RunTime,
    bytes: Vec<u8>,
}

#[derive(Debug)]
struct InFlight {
    request: RequestId,
    since: RunTime,
    len: usize,
    retransmit_at: Instant,
    confirmed_by: Vec<Index>,
}

impl Outbox {
    pub(super) fn usage(&self) -> Usage {
        Usage::new("messages_in_flight", self.len(), MAX_IN_FLIGHT)
    }

    fn bytes_in_flight(&self) -> usize {
        self.in_flight.values().map(|message| message.len).sum()
    }

    fn len(&self) -> usize {
        self.waiting.len() + self.in_flight.len()
    }
}

impl InFlight {
    fn is_confirmed(&self, cx: &Context<'_>) -> bool {
        let has_waited = cx.run_time() - self.since >= SINGLE_CONFIRMATION_AFTER;
        let wanted = if has_waited { 1 } else { cx.members.up().clamp(1, CONFIRMATIONS) };
        self.confirmed_by.len() >= wanted
    }
}

impl PubSub {
    /// Returns the number of the last message of this node, or 0.
    pub(crate) const fn last_number(&self) -> u64 {
        self.outbox.last_number
    }

    /// Publishes a message. Answers with [`Output::Published`].
    pub(crate) fn publish(
        &mut self,
        request: RequestId,
        topic: &str,
        data: &[u8],
        cx: &mut Context<'_>,
    ) {
        if topic.is_empty() || topic.len() > MAX_TOPIC_BYTES {
            return answer(request, Err(PublishError::Topic), cx);
        }
        let len = topic.len() + data.len();
        if len > MAX_MESSAGE_BYTES {
            return answer(request, Err(PublishError::TooLong(len)), cx);
        }
        if self.outbox.len() >= MAX_IN_FLIGHT {
            return answer(request, Err(PublishError::Busy), cx);
        }
        let bytes = message_to_bytes(topic, data);
        self.outbox.waiting.push_back(Waiting { request, since: cx.run_time(), bytes });
        self.send_waiting(cx);
    }

    /// Sends the messages that wait, or fails them, unless this node is joining or has too many bytes in flight.
    pub(super) fn send_waiting(&mut self, cx: &mut Context<'_>) {
        while cx.local.state != NodeState::Joining
            && self.outbox.bytes_in_flight() < SEND_WINDOW_BYTES
            && let Some(Waiting { request, bytes, .. }) = self.outbox.waiting.pop_front()
        {
            self.send(request, bytes, cx);
        }
        if self.outbox.len() > 0 {
            cx.timers.set_earlier(Timer::Publish, cx.now + RETRANSMIT_INTERVAL);
        }
    }

    fn send(&mut self, request: RequestId, bytes: Vec<u8>, cx: &mut Context<'_>) {
        if cx.local.state == NodeState::CutOff {
            return answer(request, Err(PublishError::CutOff), cx);
        }
        self.outbox.last_number += 1;
        let id = ContentId::message(cx.local.origin(), self.outbox.last_number);
        cx.counters.messages_published += 1;
        cx.act(Action::BroadcastItems(Item::broadcast_of(id, &bytes)));
        let len = bytes.len();
        self.log.add(id, bytes.into(), cx.now);
        self.deliver(&cx.local.name, &id, cx);
        self.schedule_checkpoint(cx);
        if cx.members.up() == 0 {
            return answer(request, Ok(()), cx);
        }
        let in_flight = InFlight {
            request,
            since: cx.run_time(),
            len,
            retransmit_at: cx.now + RETRANSMIT_INTERVAL,
            confirmed_by: Vec::new(),
        };
        self.outbox.in_flight.insert(id.number, in_flight);
    }

    /// A member has a message of this node.
    pub(crate) fn acknowledged(&mut self, number: u64, by: Id, cx: &mut Context<'_>) {
        let Some(message) = self.outbox.in_flight.get_mut(&number) else { return };
        if !message.confirmed_by.contains(&by.index) {
            message.confirmed_by.push(by.index);
        }
        if message.is_confirmed(cx) {
            answer(message.request, Ok(()), cx);
            self.outbox.in_flight.remove(&number);
            self.send_waiting(cx);
        }
    }

    /// Answers the messages whose time is over, and sends the others again.
    pub(crate) fn publish_due(&mut self, cx: &mut Context<'_>) {
        let now = cx.run_time();
        let error = match cx.local.state {
            NodeState::Joining => PublishError::NotJoined,
            _ => PublishError::Busy,
        };
        while self.outbox.waiting.front().is_some_and(|one| now - one.since >= PUBLISH_TIMEOUT)
            && let Some(late) = self.outbox.waiting.pop_front()
        {
            answer(late.request, Err(error), cx);
        }
        self.outbox.in_flight.retain(|_, message| {
            if message.is_confirmed(cx) {
                answer(message.request, Ok(()), cx);
                return false;
            }
            if now - message.since >= PUBLISH_TIMEOUT {
                answer(message.request, Err(PublishError::NotConfirmed), cx);
                return false;
            }
            true
        });
        self.retransmit(cx);
        self.send_waiting(cx);
    }

    /// Sends unconfirmed messages to the neighbours again, and to the member that this node has heard last: that may be
    /// the only one that it reaches.
    fn retransmit(&mut self, cx: &mut Context<'_>) {
        let mut items = Vec::new();
        for (number, message) in &mut self.outbox.in_flight {
            let id = ContentId::message(cx.local.origin(), *number);
            if message.retransmit_at <= cx.now
                && let Some(bytes) = self.log.get(&id)
            {
                message.retransmit_at = cx.now + RETRANSMIT_INTERVAL;
                items.extend(Item::offer_if_long(id, bytes));
            }
        }
        if items.is_empty() {
            return;
        }
        let mut receivers = cx.members.neighbours(cx.local.hash);
        let last_heard = cx.local.health.last_sender().and_then(|hash| cx.members.find(hash));
        if let Some(member) = last_heard.filter(|member| member.is_up()).map(Entry::id)
            && !receivers.contains(&member)
        {
            receivers.push(member);
        }
        for to in receivers {
            cx.act(Action::SendItems { to, items: items.clone() });
        }
    }

    fn schedule_checkpoint(&self, cx: &mut Context<'_>) {
        let at = self.outbox.next_checkpoint.max(cx.now + CHECKPOINT_DELAY);
        cx.timers.set_earlier(Timer::Checkpoint, at);
    }

    /// Broadcasts the number of the last message before those in flight, and returns it. A newcomer that skipped a message in
    /// flight could not confirm it.
    pub(crate) fn announce_checkpoint(&mut self, cx: &mut Context<'_>) -> u64 {
        let mut number = self.outbox.last_number;
        if let Some(first_in_flight) = self.outbox.in_flight.keys().next() {
            number = first_in_flight - 1;
        }
        if number > cx.local.progress.checkpoint {
            self.outbox.next_checkpoint = cx.now + CHECKPOINT_INTERVAL;
            let checkpoint =
                Checkpoint { name: cx.local.name.clone(), session: cx.local.session, number };
            cx.act(Action::BroadcastItems(vec![Item::Checkpoint(checkpoint)]));
        }
        if number < self.outbox.last_number {
            self.schedule_checkpoint(cx);
        }
        number
    }

    /// This node has taken a new session.
    pub(crate) fn restart(&mut self, cx: &mut Context<'_>) {
        self.fail_in_flight(cx);
        self.missed.report(Doubt::NewSession, cx);
        if self.outbox.last_number > 0 {
            self.schedule_checkpoint(cx);
        }
    }

    /// This node leaves, and reads no further confirmations.
    pub(crate) fn stop(&mut self, cx: &mut Context<'_>) {
        self.fail_in_flight(cx);
        for Waiting { request, .. } in std::mem::take(&mut self.outbox.waiting) {
            answer(request, Err(PublishError::Stopped), cx);
        }
    }

    fn fail_in_flight(&mut self, cx: &mut Context<'_>) {
        for InFlight { request, .. } in std::mem::take(&mut self.outbox.in_flight).into_values() {
            answer(request, Err(PublishError::NotConfirmed), cx);
        }
    }
}

fn answer(request: RequestId, result: Result<(), PublishError>, cx: &mut Context<'_>) {
    cx.output(Output::Published { request, result });
}
