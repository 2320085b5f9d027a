//! What a member says of others: updates in SWIM datagrams, pages of the member table, and records.
//!
//! admission checks each update before it changes the member table.

use super::Node;
use crate::context::Spread;
use crate::detector::swim::Written;
use crate::detector::verifier::Reached;
use crate::membership::admission::Verdict;
use crate::membership::{Entry, Peer};
use crate::types::{Evidence, Id};
use crate::wire::{Body, Message, MessageBody, Packet, RecordBody, SyncBody, SyncPage, Update};
use crate::{MemberState, Rejection};

impl Node {
    /// A SWIM datagram: first its sender, then its updates through admission, then its message.
    pub(super) fn handle_swim(
        &mut self,
        peer: &Peer,
        packet: &[u8],
        digest: Option<u64>,
    ) -> Result<(), Rejection> {
        let packet = Packet::parse(packet).map_err(|_| Rejection::Malformed)?;
        for update in &packet.updates {
            if update.hash() == self.local.hash {
                self.handle_update_about_self(update);
            }
        }
        let Some(src) = self.mark_sender_alive(peer) else {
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
        for update in self.members.new_among(packet.updates.iter()) {
            self.handle_update(update, peer, Spread::Yes);
        }
        let message = packet.message;
        match self.run(|components, cx| components.verifier.handle_swim_message(message, src, cx)) {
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
        for Written { to, message, about } in
            swim.receive(sender, message, &self.local, &self.members)
        {
            let Some(receiver) = self.members.at(to) else { continue };
            let first = match message {
                Message::IndirectPing(..) if !receiver.is_alive() => Some(receiver.update()),
                Message::ForwardedAck(..) => Some(sender.update()),
                _ => None,
            };
            let packet = swim.finish(message, first, &about, &self.local, &self.members);
            answers.push((receiver.id(), packet));
        }
        for (to, packet) in answers {
            self.send_to(&to, &Body::Swim(packet.into()), None, None);
        }
    }

    /// Applies an update if admission accepts it. A Down of a member that is up here, and did not crash, only makes the
    /// verifier probe that member.
    fn handle_update(&mut self, update: &Update, by: &Peer, mut spread: Spread) {
        if update.hash() == self.local.hash {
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
        let verdict = self.admission().check_update(update, by);
        if !self.admit_or_verify(update, verdict) {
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
                .run(|components, cx| components.verifier.reported_down(&id, incarnation, cx));
        }
        self.accept_update(update, spread);
    }

    /// Returns whether an update counts. If it does not count yet, asks the members on which that depends.
    pub(super) fn admit_or_verify(&mut self, update: &Update, verdict: Verdict) -> bool {
        match verdict {
            Verdict::Accepted => return true,
            Verdict::Withheld => {}
            Verdict::NameIsTaken => {
                self.run(|components, cx| components.join.dispute_report(update, cx));
            }
            Verdict::TooManyUnverified => {
                self.run(|components, cx| components.verifier.start_sweep(cx));
            }
        }
        false
    }

    /// Applies the update about a newer session of a name, whose holder does not answer any more.
    pub(super) fn accept_reported_session(&mut self, update: &Update) {
        let verdict = self.admission().check_unverified(update);
        if self.admit_or_verify(update, verdict) {
            self.accept_update(update, Spread::Yes);
        }
    }

    pub(super) fn handle_sync(&mut self, peer: &Peer, body: SyncBody) {
        let Some(from) = self.mark_sender_alive(peer) else { return };
        let mut has_changed = false;
        if let SyncBody::Page(page) = &body {
            let before = self.members.digests_of_others().all;
            self.apply_page(page, peer);
            has_changed = before != self.members.digests_of_others().all;
            self.run(|components, cx| components.metadata.handle_page(page, from, cx));
        }
        self.run(|components, cx| {
            components.anti_entropy.handle_body(body, from, peer, has_changed, cx)
        });
        self.apply_mtu();
    }

    /// Applies the updates of a page. They may be new to this node only, so few of them are spread.
    fn apply_page(&mut self, page: &SyncPage, by: &Peer) {
        let mut new_updates = self.members.new_among(page.rows.iter().map(|row| &row.update));
        new_updates.retain(|update| update.hash() != self.local.hash);
        for update in &new_updates {
            let spread = match update.status().state {
                // A neighbour that misses a leave would report the member as down.
                MemberState::Left => Spread::Yes,
                _ => self.components.anti_entropy.spread_of_row(page, new_updates.len(), self.now),
            };
            self.handle_update(update, by, spread);
        }
    }

    pub(super) fn handle_record(&mut self, peer: &Peer, body: &RecordBody) {
        let Some(from) = self.run(|_, cx| cx.sender(peer).map(Entry::id)) else {
            self.counters.records_refused += 1;
            return;
        };
        let records = self.run(|components, cx| components.metadata.handle_parts(&body.parts, cx));
        for (owner, record) in records {
            let event = self.members.update_record(&owner, record);
            self.components.anti_entropy.note_change(self.now);
            self.publish(event);
        }
        self.run(|components, cx| components.metadata.answer(body, from, peer.from, cx));
    }

    pub(super) fn handle_message(&mut self, peer: &Peer, body: MessageBody) {
        self.run(|components, cx| match cx.sender(peer).map(Entry::id) {
            Some(from) => components.pubsub.handle_body(body, from, peer, cx),
            None => cx.counters.messages_refused += 1,
        });
    }
}
