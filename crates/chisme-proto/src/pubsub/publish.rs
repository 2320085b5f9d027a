//! Publishes this node's messages, retransmits them until they are acknowledged, and announces
//! checkpoints.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use super::PubSub;
use super::missed::MissReason;
use crate::context::{Action, Context, Timer};
use crate::membership::{Entry, RunTime};
use crate::types::{Id, Index, MAX_MESSAGE_BYTES, MAX_TOPIC_BYTES};
use crate::wire::{Checkpoint, ContentId, Item, message_to_bytes};
use crate::{Instant, NodeState, Output, PublishError, RequestId, Usage};

/// The maximum number of messages that are queued or awaiting acknowledgement.
const MAX_IN_FLIGHT: usize = 64;

/// Sending pauses while at least this many bytes are unacknowledged. A burst of large messages
/// would otherwise overflow the broadcast queue, and its later messages would evict the earlier
/// ones from the log.
const SEND_WINDOW_BYTES: usize = 32 * 1024;

/// How long a message may wait to be sent and, once sent, how long it may wait to be acknowledged.
const PUBLISH_TIMEOUT: Duration = Duration::from_secs(5);
const RETRANSMIT_INTERVAL: Duration = Duration::from_millis(200);

/// The number of acknowledgements that a publish needs. After `SINGLE_CONFIRMATION_AFTER`, one is
/// enough, because the other members may be frozen or have no path to this node.
const CONFIRMATIONS: usize = 2;
const SINGLE_CONFIRMATION_AFTER: Duration = Duration::from_secs(1);

/// How long a missing member counts as a peer after its Down. If it returns within this time, it
/// still receives the messages. After that, a lone node is a cluster of one.
const MISSING_PEER_TIMEOUT: Duration = Duration::from_secs(60);

/// How long to wait after publishing a message before announcing a checkpoint. Checkpoints are also
/// at least `CHECKPOINT_INTERVAL` apart, because each one changes the anti-entropy digest on every
/// node.
const CHECKPOINT_DELAY: Duration = Duration::from_millis(300);
const CHECKPOINT_INTERVAL: Duration = Duration::from_secs(2);

/// This node's pending publishes.
#[derive(Debug, Default)]
pub(super) struct Outbox {
    /// The latest message number. It isn't reset for a new session, so receivers see the old
    /// session's messages as a gap.
    last_number: u64,
    /// Messages waiting for the node to join or for the send window to open, oldest first.
    waiting: VecDeque<Waiting>,
    /// Messages awaiting acknowledgement, keyed by number.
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
    /// Returns this node's latest message number, or 0 if it hasn't published anything.
    pub(crate) const fn last_number(&self) -> u64 {
        self.outbox.last_number
    }

    /// Publishes a message. The result is reported as [`Output::Published`].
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

    /// Sends as many queued messages as the send window allows. Messages stay queued while the node
    /// is joining.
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
        self.outbox.last_number += 1;
        let id = ContentId::message(cx.local.origin(), self.outbox.last_number);
        cx.counters.messages_published += 1;
        cx.act(Action::BroadcastItems(Item::broadcast_of(id, &bytes)));
        let len = bytes.len();
        self.log.add(id, bytes.into(), cx.now);
        self.deliver(&cx.local.name, &id, cx);
        self.schedule_checkpoint(cx);
        if cx.members.up() == 0 {
            return answer(request, result_without_peers(cx), cx);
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

    /// Records an acknowledgement, and completes the publish once enough members have acknowledged
    /// the message.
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

    /// Completes publishes that are confirmed or have timed out, and retransmits the rest.
    pub(crate) fn publish_due(&mut self, cx: &mut Context<'_>) {
        let now = cx.run_time();
        let error = match cx.local.state {
            NodeState::Joining => PublishError::NotJoined,
            _ => PublishError::Busy,
        };
        while let Some(late) =
            self.outbox.waiting.pop_front_if(|one| now - one.since >= PUBLISH_TIMEOUT)
        {
            answer(late.request, Err(error), cx);
        }
        self.outbox.in_flight.retain(|_, message| {
            if message.is_confirmed(cx) {
                answer(message.request, Ok(()), cx);
                return false;
            }
            if cx.members.up() == 0 {
                answer(message.request, result_without_peers(cx), cx);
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

    /// Resends unacknowledged messages to the neighbours. They are also sent to the member that
    /// this node last heard from, since it may be the only reachable member.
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

    /// Broadcasts a checkpoint and returns its number. In-flight messages are excluded, because a
    /// new member skips everything up to the checkpoint and so would never acknowledge them.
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

    /// Fails in-flight publishes and reports `Missed` after this node starts a new session.
    pub(crate) fn restart(&mut self, cx: &mut Context<'_>) {
        self.fail_in_flight(cx);
        self.missed.report(MissReason::NewSession, cx);
        if self.outbox.last_number > 0 {
            self.schedule_checkpoint(cx);
        }
    }

    /// Fails all pending publishes, because a leaving node cannot wait for
    /// acknowledgements.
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

/// Returns the result of a publish when no member is up to confirm it.
fn result_without_peers(cx: &Context<'_>) -> Result<(), PublishError> {
    // The node has lost its name, and has dropped members that still run.
    if cx.local.state == NodeState::Joining {
        return Err(PublishError::NotConfirmed);
    }
    for member in cx.members.gone() {
        // A new node also hears of members that died long before it started.
        let was_peer = member.was_listed();
        let is_recent = cx.now - member.since < MISSING_PEER_TIMEOUT;
        if was_peer && is_recent && cx.members.is_missing(member) {
            return Err(PublishError::NotConfirmed);
        }
    }
    Ok(())
}

fn answer(request: RequestId, result: Result<(), PublishError>, cx: &mut Context<'_>) {
    cx.output(Output::Published { request, result });
}
