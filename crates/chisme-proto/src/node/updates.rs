//! Applies what a member reports about other members: broadcast updates, and pages of the member table.
//!
//! Admission checks each update before it changes the member table.

use super::Node;
use crate::context::Spread;
use crate::detector::verifier::Evidence;
use crate::membership::admission::Verdict;
use crate::membership::{Entry, Peer};
use crate::types::Id;
use crate::wire::{SyncBody, SyncPage, Update, parse_updates};
use crate::{DownReason, MemberState, Rejection};

/// How an update has reached this node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Source {
    Broadcast,
    Page,
}

impl Node {
    /// An Updates datagram: first what it says of this node, then its sender, then what it says of others.
    pub(super) fn handle_updates(&mut self, peer: &Peer, body: &[u8]) -> Result<(), Rejection> {
        let updates = parse_updates(body).map_err(|_| Rejection::Malformed)?;
        for update in &updates {
            if update.hash() == self.local.hash {
                self.handle_update_about_self(update);
            }
        }
        let Some(sender) = self.admit_sender(peer) else {
            self.counters.updates_withheld += updates.len() as u64;
            return Ok(());
        };
        self.note_source(peer);
        for update in self.members.new_among(updates.iter()) {
            if let Some(entry) = self.members.find(update.hash())
                && entry.is_up()
                && entry.accepts_endpoints(update)
            {
                self.follow_move(entry.id(), update);
            }
            // The member may have died while the update waited (`stale_broadcast_revives_nobody`).
            if self.local.health.is_catching_up(self.now) && self.verify_return(update) {
                continue;
            }
            self.handle_update(update, peer, Source::Broadcast, Spread::Yes);
        }
        for update in updates.iter() {
            self.add_further_endpoints(update, Spread::Yes);
        }
        // The Sender section has only the first endpoints of the sender.
        if let Some(own) = updates.first()
            && (own.hash(), own.session) == (peer.hash, peer.session)
        {
            let all = self.run(|_, cx| cx.restrict(own.endpoints));
            self.set_endpoints(&sender, all);
        }
        Ok(())
    }

    /// Takes the endpoints of an update whose incarnation has arrived before it, and spreads them.
    fn follow_move(&mut self, id: Id, update: &Update) {
        let endpoints = self.run(|_, cx| cx.restrict(update.endpoints));
        self.set_endpoints(&id, endpoints);
        self.members.confirm_endpoints(&id);
        self.run(|components, cx| components.broadcast.spread_member(&id, cx));
    }

    /// Takes the further endpoints of a member whose own datagram arrived before the update about
    /// it. A datagram names only the first endpoints, which this node may be unable to reach.
    fn add_further_endpoints(&mut self, update: &Update, spread: Spread) {
        if update.endpoints == update.endpoints.firsts() {
            return;
        }
        let Some(entry) = self.members.in_session(update.hash(), update.session) else { return };
        if !entry.is_up() || entry.status.incarnation != update.incarnation {
            return;
        }
        let id = entry.id();
        let known = entry.endpoints();
        let all = self.run(|_, cx| cx.restrict(update.endpoints));
        if known == all || known != all.firsts() {
            return;
        }
        self.set_endpoints(&id, all);
        // This node has spread the incomplete list.
        if spread == Spread::Yes {
            self.run(|components, cx| components.broadcast.spread_member(&id, cx));
        }
    }

    /// If an update would bring a member back that is down, lets the verifier probe the member instead, and returns true.
    fn verify_return(&mut self, update: &Update) -> bool {
        let Some(entry) = self.members.in_session(update.hash(), update.session) else {
            return false;
        };
        if entry.state() != MemberState::Down || !update.status().is_up() {
            return false;
        }
        let id = entry.id();
        if update.incarnation > entry.status.incarnation {
            // It may have moved meanwhile.
            let endpoints = self.run(|_, cx| cx.restrict(update.endpoints));
            self.set_endpoints(&id, endpoints);
        }
        self.run(|components, cx| components.check_return(id, cx));
        true
    }

    /// Applies an update if admission accepts it. A Down of a member that is up here goes to the verifier instead.
    fn handle_update(&mut self, update: &Update, by: &Peer, source: Source, mut spread: Spread) {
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
        let update = &self.name_reporter(Update { endpoints, ..update.clone() }, by);
        let verdict = self.admission().check_update(update);
        if !self.admit_or_verify(update, verdict) {
            return;
        }
        if status.state == MemberState::Down
            && let Some(entry) = self.members.find(update.hash())
            && entry.is_up()
        {
            let id = entry.id();
            let evidence = match update.cause() {
                // A refusal confirms an exit, however old the report is.
                Some(cause)
                    if source == Source::Page && cause.reason != DownReason::ProcessExited =>
                {
                    Evidence::StaleReport(status.incarnation)
                }
                Some(cause) => Evidence::Reported(status.incarnation, cause.clone()),
                // A user has forgotten the member. That says nothing of why it failed.
                None => Evidence::Due,
            };
            return self.run(|components, cx| components.verifier.handle(id, evidence, cx));
        }
        let reporter = self.members.in_session(by.hash, by.session).map(Entry::id);
        self.accept_update(update, reporter, spread);
    }

    /// A Down without a reporter was detected by its sender. Returns the update with the name of that sender.
    fn name_reporter(&self, update: Update, by: &Peer) -> Update {
        let Some(mut cause) = update.cause().cloned() else { return update };
        let reporter = cause.reported_by.unwrap_or_else(|| by.sender.name.clone());
        cause.reported_by = Some(reporter).filter(|reporter| *reporter != self.local.name);
        update.with_cause(cause)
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
                self.run(|components, cx| components.verifier.probe_unverified(cx));
            }
        }
        false
    }

    /// Applies the update about a newer session of a name, whose holder does not answer any more.
    pub(super) fn accept_reported_session(&mut self, update: &Update) {
        let verdict = self.admission().check_unverified(update);
        if self.admit_or_verify(update, verdict) {
            self.accept_update(update, None, Spread::Yes);
        }
    }

    pub(super) fn handle_sync(&mut self, peer: &Peer, body: SyncBody) {
        let Some(from) = self.admit_sender(peer) else { return };
        let mut has_changed = false;
        if let SyncBody::Page(page) = &body {
            let before = self.members.digests_of_others().all;
            self.apply_page(page, peer);
            has_changed = before != self.members.digests_of_others().all;
            for row in &page.rows {
                self.handle_progress(row, from);
            }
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
            // The writer may not know of a failure yet.
            if self.verify_return(update) {
                continue;
            }
            let spread = match update.status().state {
                // A neighbour that misses a leave would report the member as down.
                MemberState::Left => Spread::Yes,
                _ => self.components.anti_entropy.spread_of_row(page, new_updates.len(), self.now),
            };
            self.handle_update(update, by, Source::Page, spread);
        }
        for row in &page.rows {
            self.add_further_endpoints(&row.update, Spread::No);
        }
    }
}
