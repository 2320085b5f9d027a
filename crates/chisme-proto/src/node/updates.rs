//! What a member says of others: updates in SWIM datagrams, pages of the member table, and records.
//!
//! `filter` judges each update before it changes the member table.

use super::Node;
use crate::context::Spread;
use crate::detector::swim::Written;
use crate::detector::verifier::Reached;
use crate::membership::admission::Judgement;
use crate::membership::{Entry, Peer};
use crate::types::{Evidence, Id};
use crate::wire::{Body, Message, MessageBody, Packet, RecordBody, SyncBody, SyncPage, Update};
use crate::{MemberState, Rejection};

impl Node {
    /// A SWIM datagram: first its sender, then its updates through the filter, then its message.
    pub(super) fn take_swim(
        &mut self,
        peer: &Peer,
        packet: &[u8],
        digest: Option<u64>,
    ) -> Result<(), Rejection> {
        let packet = Packet::parse(packet).map_err(|_| Rejection::Malformed)?;
        for update in &packet.updates {
            if update.hash() == self.me.hash {
                self.hear_of_me(update);
            }
        }
        let Some(src) = self.hear_from(peer) else {
            self.counters.updates_withheld += packet.updates.len() as u64;
            return Ok(());
        };
        // A repeated Ping comes from a socket of its own, which reads no answer. Only the first one has a digest.
        if digest.is_some() || !matches!(packet.message, Message::Ping(_)) {
            self.note_source(peer);
        }
        let of_itself = packet.updates.iter().find(|update| update.hash() == peer.hash);
        if let Some(update) = of_itself
            && update.session == peer.session
        {
            let all = self.run(|_, cx| cx.restrict(update.endpoints));
            self.set_endpoints(&src, all);
        }
        for update in self.members.news_among(packet.updates.iter()) {
            self.hear_update(update, peer, Spread::Yes);
        }
        let message = packet.message;
        match self.run(|components, cx| components.detector.take_message(message, src, cx)) {
            None => {}
            Some(Reached::Directly(member)) => self.member_answered(&member),
            Some(Reached::ByRelay(member)) => self.end_probe_as_answered(&member),
        }
        self.answer(src, message);
        Ok(())
    }

    /// Lets foca answer a message, and sends what it writes. A relay tells a suspect of the suspicion, and passes on what
    /// refutes it.
    fn answer(&mut self, src: Id, message: Message) {
        let Some(sender) = self.members.exactly(&src) else { return };
        if !sender.is_up() {
            return;
        }
        let mut answers = Vec::new();
        let swim = &mut self.components.swim;
        for Written { to, message, about } in swim.receive(sender, message, &self.me, &self.members)
        {
            let Some(receiver) = self.members.at(to) else { continue };
            let first = match message {
                Message::IndirectPing(..) if !receiver.is_alive() => Some(receiver.update()),
                Message::ForwardedAck(..) => Some(sender.update()),
                _ => None,
            };
            let packet = swim.finish(message, first, &about, &self.me, &self.members);
            answers.push((receiver.id(), packet));
        }
        for (to, packet) in answers {
            self.send_to(&to, &Body::Swim(packet.into()), None, None);
        }
    }

    /// Applies an update if the filter lets it through. A Down of a member that is up here, and did not crash, only makes the
    /// detector ask that member.
    fn hear_update(&mut self, update: &Update, by: &Peer, mut spread: Spread) {
        if update.hash() == self.me.hash {
            return;
        }
        let status = update.status();
        match self.members.find(update.hash()) {
            // An earlier update of the same datagram may have precedence.
            Some(entry) if !entry.accepts(update.session, status) => return,
            Some(_) => {}
            // The members that remember an unknown member that is down would tell the others for ever.
            None if !status.is_up() => spread = Spread::No,
            None => {}
        }
        let endpoints = self.run(|_, cx| cx.restrict(update.endpoints));
        let update = &Update { endpoints, ..update.clone() };
        let judgement = self.admission().judge_update(update, by);
        if !self.admit_or_ask(update, judgement) {
            return;
        }
        let is_report = status.state == MemberState::Down && status.evidence != Evidence::Crash;
        if is_report
            && let Some(entry) = self.members.find(update.hash())
            && entry.is_up()
        {
            // The member may have refuted that.
            let id = entry.id();
            let incarnation = status.incarnation;
            return self
                .run(|components, cx| components.detector.reported_down(&id, incarnation, cx));
        }
        self.take_update(update, spread);
    }

    /// Returns whether an update counts. If it does not count yet, asks the members on which that depends.
    pub(super) fn admit_or_ask(&mut self, update: &Update, judgement: Judgement) -> bool {
        match judgement {
            Judgement::Accepted => return true,
            Judgement::Withheld => {}
            Judgement::NameIsTaken => {
                self.run(|components, cx| components.join.dispute_report(update, cx));
            }
            Judgement::TooManyUnconfirmed => {
                self.run(|components, cx| components.detector.find_invented(cx));
            }
        }
        false
    }

    /// Applies the update about a newer session of a name, whose holder does not answer any more.
    pub(super) fn take_report(&mut self, update: &Update) {
        let judgement = self.admission().judge_unproved(update);
        if self.admit_or_ask(update, judgement) {
            self.take_update(update, Spread::Yes);
        }
    }

    pub(super) fn take_sync(&mut self, peer: &Peer, body: SyncBody) {
        let Some(from) = self.hear_from(peer) else { return };
        let mut has_changed = false;
        if let SyncBody::Page(page) = &body {
            let before = self.members.digests_of_others().all;
            self.hear_page(page, peer);
            has_changed = before != self.members.digests_of_others().all;
            self.run(|components, cx| components.records.take_page(page, from, cx));
        }
        self.run(|components, cx| components.sync.take(body, from, peer, has_changed, cx));
        self.follow_longest();
    }

    /// Applies the updates of a page. They may be new to this node only, so few of them are spread.
    fn hear_page(&mut self, page: &SyncPage, by: &Peer) {
        let mut news = self.members.news_among(page.rows.iter().map(|row| &row.update));
        news.retain(|update| update.hash() != self.me.hash);
        for update in &news {
            let spread = match update.status().state {
                // A neighbour that misses a leave would report the member as down.
                MemberState::Left => Spread::Yes,
                _ => self.components.sync.spread_of_row(page, news.len(), self.now),
            };
            self.hear_update(update, by, spread);
        }
    }

    pub(super) fn take_record(&mut self, peer: &Peer, body: &RecordBody) {
        let Some(from) = self.run(|_, cx| cx.sender(peer).map(Entry::id)) else {
            self.counters.records_refused += 1;
            return;
        };
        let records = self.run(|components, cx| components.records.take_parts(&body.parts, cx));
        for (owner, record) in records {
            let event = self.members.update_record(&owner, record);
            self.components.sync.note_change(self.now);
            self.publish(event);
        }
        self.run(|components, cx| components.records.answer(body, from, peer.from, cx));
    }

    pub(super) fn take_message(&mut self, peer: &Peer, body: MessageBody) {
        self.run(|components, cx| match cx.sender(peer).map(Entry::id) {
            Some(from) => components.messages.take(body, from, peer, cx),
            None => cx.counters.messages_refused += 1,
        });
    }
}
