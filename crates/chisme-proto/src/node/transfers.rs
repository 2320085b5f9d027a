//! Handles Transfer datagrams: passes fragments to `transfer` for reassembly, then complete records
//! to `records` and complete messages to `pubsub`.

use super::{Components, Node, records};
use crate::context::{Context, Spread};
use crate::gossip::record_history::RecordHistory;
use crate::gossip::transfer::Content;
use crate::membership::Peer;
use crate::pubsub::PubSub;
use crate::types::Id;
use crate::wire::{Checkpoint, ContentId, ContentKind, Fragment, Item, Origin, Request, SyncRow};

/// The number of reply fragments after which the remaining requests in a datagram are ignored. The
/// member will repeat those requests.
const MAX_ANSWER_FRAGMENTS: usize = 256;

impl Node {
    pub(super) fn handle_transfer(&mut self, peer: &Peer, items: Vec<Item>) {
        let sender = self.members.in_session(peer.hash, peer.session);
        let Some(sender) = sender.filter(|sender| sender.may_be_running(self.now)) else {
            self.counters.transfers_refused += 1;
            return;
        };
        let from = sender.id();
        let origin = sender.origin();
        let mut replies = Vec::new();
        for item in items {
            if let Some(id) = item.subject() {
                if self.is_forged(&id) {
                    return self.abandon_session();
                }
                if id.kind != ContentKind::Message && !matches!(item, Item::Request(_)) {
                    self.refuse_if_full(id.origin);
                }
            }
            match item {
                Item::New(fragment) => {
                    let id = fragment.id;
                    self.handle_fragment(fragment, from, Spread::Yes);
                    self.acknowledge(&id, origin, &mut replies);
                }
                Item::Requested(fragment) => {
                    let id = fragment.id;
                    self.handle_fragment(fragment, from, Spread::No);
                    self.acknowledge(&id, origin, &mut replies);
                }
                Item::Offer(id) => {
                    self.fetch(id, from, Spread::Yes);
                    self.acknowledge(&id, origin, &mut replies);
                }
                Item::Request(request) => self.answer_request(request, from, &mut replies),
                Item::Ack(number) => {
                    self.run(|components, cx| components.pubsub.acknowledged(number, from, cx));
                }
                Item::Checkpoint(checkpoint) => {
                    self.handle_checkpoint(checkpoint, from, Spread::Yes)
                }
            }
        }
        self.run(|components, cx| components.transfer.send(from, &replies, cx));
    }

    /// Fetches a member's record or messages if its anti-entropy row shows that this node is
    /// behind.
    pub(super) fn handle_progress(&mut self, row: &SyncRow, from: Id) {
        let SyncRow { update, progress } = row;
        let origin = Origin { hash: update.hash(), session: update.session };
        let record = ContentId::record(origin, progress.version);
        if self.is_forged(&record)
            || self.is_forged(&ContentId::message(origin, progress.checkpoint))
        {
            return self.abandon_session();
        }
        if progress.version > 0 {
            self.fetch_record(origin, progress.version, from, Spread::No);
        }
        if progress.checkpoint > 0 {
            let name = update.name.clone();
            let checkpoint =
                Checkpoint { name, session: update.session, number: progress.checkpoint };
            self.handle_checkpoint(checkpoint, from, Spread::No);
        }
    }

    /// Returns whether `id` claims to come from this node, but has a version or message number that
    /// this node hasn't used yet.
    fn is_forged(&self, id: &ContentId) -> bool {
        let last_used = match id.kind {
            ContentKind::Record | ContentKind::Delta => self.local.progress.version,
            ContentKind::Message => self.components.pubsub.last_number(),
        };
        id.origin == self.local.origin() && id.number > last_used
    }

    /// Starts a new session after a peer reports a record version or message number that this node
    /// never used. Peers would otherwise discard this node's next records or messages as outdated.
    fn abandon_session(&mut self) {
        tracing::warn!(
            "a member reported a record version or message number this node has not used"
        );
        self.start_session_above(self.local.session);
    }

    pub(super) fn fetch(&mut self, id: ContentId, from: Id, spread: Spread) {
        self.run(|components, cx| {
            if is_needed(&id, &components.pubsub, &components.record_history, cx) {
                components.transfer.fetch(id, from, spread, cx);
            }
        });
    }

    fn handle_fragment(&mut self, fragment: Fragment, from: Id, spread: Spread) {
        let id = fragment.id;
        let content = self.run(|components, cx| {
            if !is_needed(&id, &components.pubsub, &components.record_history, cx) {
                return None;
            }
            components.transfer.add(fragment, from, spread, cx)
        });
        let Some(content) = content else { return };
        match id.kind {
            ContentKind::Record => self.add_record(id, content, from),
            ContentKind::Delta => self.add_delta(id, content, from),
            ContentKind::Message => self.add_message(id, content, from),
        }
    }

    fn add_message(&mut self, id: ContentId, Content { bytes, spread, .. }: Content, from: Id) {
        let items = if spread == Spread::Yes { Item::broadcast_of(id, &bytes) } else { Vec::new() };
        match self.run(|components, cx| components.pubsub.add(id, bytes, from, cx)) {
            Ok(()) => self.broadcast_items(items),
            Err(_) => self.counters.transfers_refused += 1,
        }
    }

    pub(super) fn broadcast_items(&mut self, items: Vec<Item>) {
        if !items.is_empty() {
            self.run(|components, cx| components.broadcast.spread_items(items, cx));
        }
    }

    /// Acknowledges a message that came directly from its publisher, once it is complete and can be
    /// forwarded.
    fn acknowledge(&self, id: &ContentId, sender: Origin, replies: &mut Vec<Item>) {
        let ack = Item::Ack(id.number);
        // A leaving node is no safe place for a message.
        if id.origin == sender
            && self.local.leaving.is_none()
            && self.components.pubsub.content(id).is_some()
            && replies.last() != Some(&ack)
        {
            replies.push(ack);
        }
    }

    fn answer_request(&mut self, request: Request, from: Id, replies: &mut Vec<Item>) {
        if replies.len() >= MAX_ANSWER_FRAGMENTS {
            return;
        }
        if request.id.kind != ContentKind::Message {
            replies.extend(self.answer_record_request(request, from));
        } else if let Some(bytes) = self.components.pubsub.content(&request.id) {
            replies.extend(request.answer(request.id, bytes));
        }
    }

    fn handle_checkpoint(&mut self, checkpoint: Checkpoint, from: Id, spread: Spread) {
        let origin = checkpoint.origin();
        if origin.hash == self.local.hash {
            return;
        }
        self.run(|components, cx| components.pubsub.handle_checkpoint(&checkpoint, from, cx));
        let Some(sender) = self.members.in_session(origin.hash, origin.session) else { return };
        if !sender.is_up() || !self.members.raise_checkpoint(&sender.id(), checkpoint.number) {
            return;
        }
        self.components.anti_entropy.note_checkpoint(self.now);
        if spread == Spread::Yes {
            self.broadcast_items(vec![Item::Checkpoint(checkpoint)]);
        }
    }

    /// Broadcasts overdue checkpoints on behalf of their publishers. This also lets a publisher
    /// discover a message forged in its name, in which case it starts a new session.
    pub(super) fn announce_for_senders(&mut self) {
        for (sender, checkpoint) in self.run(|components, cx| components.pubsub.unannounced(cx)) {
            self.handle_checkpoint(checkpoint, sender, Spread::Yes);
        }
    }

    pub(super) fn announce_checkpoint(&mut self) {
        self.local.progress.checkpoint =
            self.run(|components, cx| components.pubsub.announce_checkpoint(cx));
    }
}

impl Components {
    pub(super) fn send_requests(&mut self, cx: &mut Context<'_>) {
        self.transfer.due(|id, cx| is_needed(id, &self.pubsub, &self.record_history, cx), cx);
    }
}

/// Returns whether this node still needs the given record, delta or message.
fn is_needed(id: &ContentId, pubsub: &PubSub, history: &RecordHistory, cx: &Context<'_>) -> bool {
    match id.kind {
        ContentKind::Record | ContentKind::Delta => records::is_needed(id, history, cx),
        ContentKind::Message => pubsub.needs(id, cx),
    }
}
