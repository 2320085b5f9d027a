//! Publish and subscribe: delivers messages in order to subscribers, and reports possible gaps as
//! `Missed`.
//!
//! A sender numbers its messages and `gossip` spreads them, so receivers can detect gaps. Losing
//! the most recent message leaves no visible gap, so the sender also announces its latest number as
//! a *checkpoint*, which anti-entropy keeps in sync.

mod missed; // when subscribers receive `Missed`
mod publish; // outgoing messages: queueing, retransmission, acknowledgements, checkpoints
mod streams; // incoming messages: ordering, gaps, departed senders

use crate::content_log::ContentLog;
use crate::context::Context;
use crate::membership::StatusChange;
use crate::types::Id;
use crate::wire::{ContentId, message_from_bytes};
use crate::{Message, NodeName, NodeState, Output, Received, Usage};
use missed::{MissReason, Missed};
use publish::Outbox;
use streams::Streams;

/// The maximum total size of the message log, across all senders.
const MAX_LOG_BYTES: usize = 1024 * 1024;

#[derive(Debug, Default)]
pub(crate) struct PubSub {
    log: ContentLog<MAX_LOG_BYTES>,
    outbox: Outbox,
    streams: Streams,
    missed: Missed,
}

impl PubSub {
    pub(crate) fn usage(&self, member_slots: usize) -> [Usage; 4] {
        let [streams, departures] = self.streams.usage(member_slots);
        [self.log.usage("message_bytes"), self.outbox.usage(), streams, departures]
    }

    /// Returns the bytes of a message, if this node has it.
    pub(crate) fn content(&self, id: &ContentId) -> Option<&[u8]> {
        self.log.get(id)
    }

    /// Handles a change in a member's status.
    pub(crate) fn on_change(&mut self, change: &StatusChange, cx: &mut Context<'_>) {
        self.missed.on_change(change, cx);
        if change.is_new_process
            && let Some(entry) = cx.members.get(&change.id)
        {
            self.mark_previous_end(entry.origin(), cx);
        }
        if change.was_up && !change.status.is_up() && !change.is_new_process {
            self.sender_departed(change.id, cx);
        }
        if !change.was_up && change.status.is_up() {
            self.sender_returned(change.id, cx);
        }
    }

    /// Handles a previously down member becoming visible to users again, which happens once this
    /// node stops waiting for the member's record.
    pub(crate) fn on_late_return(&mut self, member: &Id, cx: &mut Context<'_>) {
        if let Some(entry) = cx.members.get(member) {
            self.missed.on_late_return(entry, cx);
        }
    }

    /// Handles this node's transition from `old` to `cx.local.state`.
    pub(crate) fn on_state(&mut self, old: NodeState, cx: &mut Context<'_>) {
        if cx.local.state.has_joined() && !old.has_joined() {
            self.streams.joined(cx.now);
        }
        if old == NodeState::CutOff || cx.local.state == NodeState::CutOff {
            self.missed.report(MissReason::CutOff, cx);
        }
        self.send_waiting(cx);
    }

    /// Reports `Missed` after a long process pause, during which the socket buffer may have
    /// overflowed.
    pub(crate) fn resumed(&mut self, cx: &mut Context<'_>) {
        self.missed.report(MissReason::Stopped, cx);
    }

    /// Delivers a deferred `Missed` when its timer fires.
    pub(crate) fn missed_due(&mut self, cx: &mut Context<'_>) {
        self.missed.flush(cx);
    }

    /// Delivers a message from the log to subscribers.
    fn deliver(&mut self, from: &NodeName, id: &ContentId, cx: &mut Context<'_>) {
        let Some(Ok((topic, data))) = self.log.get(id).map(message_from_bytes) else { return };
        self.missed.flush(cx);
        cx.output(Output::Received(Received::Message(Message {
            from: from.clone(),
            session: id.origin.session,
            number: id.number,
            topic: topic.into(),
            data: data.into(),
        })));
    }
}
