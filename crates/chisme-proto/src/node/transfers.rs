//! Records and messages: hands their fragments to `transfer`, and complete content to the member table or to `pubsub`.

use super::{Components, Node};
use crate::context::{Context, Spread};
use crate::gossip::transfer::{self, Content};
use crate::membership::Peer;
use crate::pubsub::PubSub;
use crate::types::Id;
use crate::wire::{
    Checkpoint, ContentId, ContentKind, Fragment, Item, Malformed, Origin, Published, Request,
    SyncRow,
};

/// The limit of fragments that answer one datagram. The member asks again for the rest.
const MAX_ANSWER_FRAGMENTS: usize = 256;

impl Node {
    pub(super) fn handle_transfer(&mut self, peer: &Peer, items: Vec<Item>) {
        let sender = self.members.in_session(peer.hash, peer.session);
        let Some(sender) = sender.filter(|sender| sender.is_up()) else {
            self.counters.transfers_refused += 1;
            return;
        };
        let from = sender.id();
        let origin = sender.origin();
        let mut replies = Vec::new();
        for item in items {
            if item.subject().is_some_and(|id| self.is_forged(&id)) {
                return self.abandon_session();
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
                Item::Request(request) => self.answer_request(&request, &mut replies),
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

    /// Fetches what a member has published according to a row of a page, as far as this node lacks it.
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
            self.fetch(record, from, Spread::No);
        }
        if progress.checkpoint > 0 {
            let name = update.name.clone();
            let checkpoint =
                Checkpoint { name, session: update.session, number: progress.checkpoint };
            self.handle_checkpoint(checkpoint, from, Spread::No);
        }
    }

    /// Returns whether `id` has a version or number of this node that this node has not used.
    fn is_forged(&self, id: &ContentId) -> bool {
        let last_used = match id.kind {
            ContentKind::Record => self.local.progress.version,
            ContentKind::Message => self.components.pubsub.last_number(),
        };
        id.origin == self.local.origin() && id.number > last_used
    }

    /// Others would take the next records or messages of this session for old ones.
    fn abandon_session(&mut self) {
        tracing::warn!(
            "a member reported a record version or message number this node has not used"
        );
        self.start_session_above(self.local.session);
    }

    fn fetch(&mut self, id: ContentId, from: Id, spread: Spread) {
        self.run(|components, cx| {
            if is_needed(&id, &components.pubsub, cx) {
                components.transfer.fetch(id, from, spread, cx);
            }
        });
    }

    fn handle_fragment(&mut self, fragment: Fragment, from: Id, spread: Spread) {
        let id = fragment.id;
        let content = self.run(|components, cx| {
            if !is_needed(&id, &components.pubsub, cx) {
                return None;
            }
            components.transfer.add(fragment, from, spread, cx)
        });
        let Some(Content { bytes, spread }) = content else { return };
        let items = if spread == Spread::Yes { Item::broadcast_of(id, &bytes) } else { Vec::new() };
        let result = match id.kind {
            ContentKind::Record => self.add_record(&id, bytes),
            ContentKind::Message => {
                self.run(|components, cx| components.pubsub.add(id, bytes, from, cx))
            }
        };
        if result.is_err() {
            self.counters.transfers_refused += 1;
        } else if !items.is_empty() {
            self.run(|components, cx| components.broadcast.spread_items(items, cx));
        }
    }

    fn add_record(&mut self, id: &ContentId, bytes: Vec<u8>) -> Result<(), Malformed> {
        let published = match &self.config.shared_records {
            Some(shared) => shared.read(id, bytes)?,
            None => Published::read(id.number, bytes)?,
        };
        let Some(entry) = self.members.find(id.origin.hash) else { return Ok(()) };
        let owner = entry.id();
        let had_services = entry.has_services();
        let event = self.members.update_record(&owner, published);
        self.components.anti_entropy.note_change(self.now);
        self.publish(event);
        if !had_services {
            self.check_new_addresses(owner);
        }
        Ok(())
    }

    /// Confirms a message that has come from its own sender, if this node has all of it and can pass it on.
    fn acknowledge(&self, id: &ContentId, sender: Origin, replies: &mut Vec<Item>) {
        let ack = Item::Ack(id.number);
        if id.origin == sender
            && self.components.pubsub.content(id).is_some()
            && replies.last() != Some(&ack)
        {
            replies.push(ack);
        }
    }

    fn answer_request(&self, request: &Request, replies: &mut Vec<Item>) {
        if replies.len() >= MAX_ANSWER_FRAGMENTS {
            return;
        }
        let id = request.id;
        match id.kind {
            ContentKind::Message => {
                if let Some(bytes) = self.components.pubsub.content(&id) {
                    replies.extend(transfer::answer(request, id, bytes));
                }
            }
            ContentKind::Record => {
                if let Some(record) = self.record_of(id.origin)
                    && record.version >= id.number
                {
                    let id = ContentId::record(id.origin, record.version);
                    replies.extend(transfer::answer(request, id, &record.encoded));
                }
            }
        }
    }

    /// Returns the record of this node, or of a member that is up.
    fn record_of(&self, origin: Origin) -> Option<&Published> {
        if origin == self.local.origin() {
            return self.components.metadata.published();
        }
        let owner = self.members.in_session(origin.hash, origin.session)?;
        if owner.is_up() { owner.record.as_deref() } else { None }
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
            let items = vec![Item::Checkpoint(checkpoint)];
            self.run(|components, cx| components.broadcast.spread_items(items, cx));
        }
    }

    /// Announces the numbers that their senders have not. If one is forged, its owner takes a new session when it hears of it.
    pub(super) fn announce_for_senders(&mut self) {
        for (sender, checkpoint) in self.run(|components, cx| components.pubsub.unannounced(cx)) {
            self.handle_checkpoint(checkpoint, sender, Spread::Yes);
        }
    }

    pub(super) fn publish_record(&mut self) {
        self.local.progress.version = self.run(|components, cx| components.metadata.publish(cx));
        self.components.anti_entropy.note_change(self.now);
    }

    pub(super) fn announce_checkpoint(&mut self) {
        self.local.progress.checkpoint =
            self.run(|components, cx| components.pubsub.announce_checkpoint(cx));
    }
}

impl Components {
    pub(super) fn send_requests(&mut self, cx: &mut Context<'_>) {
        self.transfer.due(|id, cx| is_needed(id, &self.pubsub, cx), cx);
    }
}

/// Returns whether this node lacks a record or message of another member, and has a use for it.
fn is_needed(id: &ContentId, pubsub: &PubSub, cx: &Context<'_>) -> bool {
    match id.kind {
        ContentKind::Record => {
            let owner = cx.members.in_session(id.origin.hash, id.origin.session);
            owner.is_some_and(|owner| owner.version() < id.number)
        }
        ContentKind::Message => pubsub.needs(id, cx),
    }
}
