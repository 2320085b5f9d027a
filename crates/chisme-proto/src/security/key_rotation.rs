//! Key rotation: lets one member change the keys of the whole cluster.
//!
//! The initiator resends the change to each member until that member reports its keys. The
//! initiator switches to the new key last, so that members that haven't received the change can
//! still authenticate its datagrams.
//!
//! Two concurrent rotations could split the cluster, because each would make some members reject
//! the other's key. A member that is told to accept or seal with a key therefore refuses other keys
//! for a while, so two new keys can't both be accepted cluster-wide at once.
//!
//! Only the primary key and a rotation's next keys can authorize a key change: see [`KeyRole`].

use std::collections::BTreeMap;
use std::time::Duration;

use super::Security;
use crate::context::{Context, Timer};
use crate::membership::{Entry, Members, Peer};
use crate::types::{Id, NameHash};
use crate::wire::{Body, KeyOrder, KeysBody};
use crate::{
    Instant, KeyChange, KeyId, KeyReport, KeyRole, MemberKeys, Output, Rejection, RequestId,
    Session, Usage,
};

/// How often a change is resent to members that haven't replied.
const KEY_CHANGE_RETRY_INTERVAL: Duration = Duration::from_millis(200);
const MAX_KEY_CHANGE_TRIES: u8 = 25;

/// The maximum number of key changes in progress.
const MAX_CHANGES: usize = 16;

/// How long a member refuses changes to other keys after accepting a change to one key. The lock
/// outlasts the change's retries, so it is still held when the next step of the rotation begins.
const KEY_CHANGE_LOCK: Duration = Duration::from_secs(6);

/// How long a node waits after its own lock expires before initiating a change to a different key.
/// Other members' locks may expire later, because retries can delay a change by up to
/// [`MAX_KEY_CHANGE_TRIES`] times [`KEY_CHANGE_RETRY_INTERVAL`].
const KEY_CHANGE_LOCK_MARGIN: Duration = Duration::from_secs(5);

#[derive(Debug, Default)]
pub(super) struct KeyChanges {
    /// Changes initiated by this node that are still awaiting reports.
    waiting: BTreeMap<RequestId, RequestedChange>,
    /// The key and time of the most recent `Accept`, `Seal` or `Only` order.
    locked: Option<(KeyId, Instant)>,
}

/// A key change initiated by this node.
#[derive(Debug)]
struct RequestedChange {
    order: KeyOrder,
    tries: u8,
    /// Reports received so far. Keyed by session as well as name, because a restarted member may
    /// have different keys.
    reports: BTreeMap<(NameHash, Session), KeyReport>,
}

impl RequestedChange {
    /// Sends the change to the members that haven't reported yet. Returns `false` if all have
    /// reported or the retries are exhausted.
    fn send(&mut self, request: RequestId, cx: &mut Context<'_>) -> bool {
        let silent: Vec<Id> = self.silent(cx.members).map(Entry::id).collect();
        if silent.is_empty() || self.tries == MAX_KEY_CHANGE_TRIES {
            return false;
        }
        self.tries += 1;
        for to in silent {
            let order = self.order.clone();
            cx.send_to(to, Body::Keys(KeysBody::Change { request, order }));
        }
        true
    }

    /// Returns the members that have not reported.
    fn silent<'a>(&'a self, members: &'a Members) -> impl Iterator<Item = &'a Entry> {
        let up = members.iter().filter(|entry| entry.is_up());
        up.filter(|entry| !self.reports.contains_key(&process(entry)))
    }
}

fn process(entry: &Entry) -> (NameHash, Session) {
    (entry.hash(), entry.id().session)
}

impl KeyChanges {
    pub(super) fn usage(&self) -> Usage {
        Usage::new("key_changes", self.waiting.len(), MAX_CHANGES)
    }

    /// Takes the rotation lock for `key`. Returns `false` if the lock was taken for a different key
    /// less than `lock_time` ago.
    fn try_lock(&mut self, key: KeyId, lock_time: Duration, now: Instant) -> bool {
        if let Some((locked, at)) = self.locked
            && locked != key
            && at + lock_time > now
        {
            return false;
        }
        self.locked = Some((key, now));
        true
    }
}

impl Security {
    /// Starts a cluster-wide key change. The result is reported as [`Output::KeysChanged`].
    pub(crate) fn change_keys(
        &mut self,
        request: RequestId,
        change: KeyChange,
        cx: &mut Context<'_>,
    ) {
        let refusal = Output::KeysChanged { request, members: Vec::new() };
        let Some(order) = self.order_for(change) else { return cx.output(refusal) };
        if self.key_changes.waiting.len() >= MAX_CHANGES {
            return cx.output(refusal);
        }
        if !self.try_lock_for(&order, KEY_CHANGE_LOCK + KEY_CHANGE_LOCK_MARGIN, cx) {
            return cx.output(refusal);
        }
        let mut change = RequestedChange { order, tries: 0, reports: BTreeMap::new() };
        let waits = change.send(request, cx);
        self.key_changes.waiting.insert(request, change);
        if waits {
            cx.timers.set_earlier(Timer::KeyChanges, cx.now + KEY_CHANGE_RETRY_INTERVAL);
        } else {
            self.finish(request, cx);
        }
    }

    /// Converts a change into the order sent to members. Returns `None` if the required key isn't
    /// in the key ring.
    fn order_for(&self, change: KeyChange) -> Option<KeyOrder> {
        Some(match change {
            KeyChange::None => KeyOrder::Report,
            KeyChange::Accept(cookie) => KeyOrder::Accept(cookie),
            KeyChange::Share(id) => KeyOrder::Accept(self.keys.find(id)?.cookie.clone()),
            KeyChange::Seal(id) => KeyOrder::Seal(self.keys.find(id)?.cookie.clone()),
            KeyChange::Revoke(id) => KeyOrder::Revoke(id),
            KeyChange::Only(id) => KeyOrder::Only(self.keys.find(id)?.cookie.clone()),
        })
    }

    /// Retries pending key changes and finishes those that are complete or out of retries.
    pub(crate) fn key_changes_due(&mut self, cx: &mut Context<'_>) {
        let mut finished = Vec::new();
        for (&request, change) in &mut self.key_changes.waiting {
            if !change.send(request, cx) {
                finished.push(request);
            }
        }
        for request in finished {
            self.finish(request, cx);
        }
        if !self.key_changes.waiting.is_empty() {
            cx.timers.set(Timer::KeyChanges, cx.now + KEY_CHANGE_RETRY_INTERVAL);
        }
    }

    /// Applies the change to this node's own keys and outputs the collected reports.
    fn finish(&mut self, request: RequestId, cx: &mut Context<'_>) {
        let Some(mut change) = self.key_changes.waiting.remove(&request) else { return };
        self.execute(&change.order, cx);
        let report = Some(self.key_report());
        let mut members = vec![MemberKeys { name: cx.local.name.clone(), report }];
        for entry in cx.members.iter().filter(|entry| entry.is_up()) {
            let report = change.reports.remove(&process(entry));
            members.push(MemberKeys { name: entry.name.clone(), report });
        }
        members.sort_by(|one, other| one.name.cmp(&other.name));
        cx.output(Output::KeysChanged { request, members });
    }

    /// Handles a member's key order or key report. `key` is the key that authenticated the
    /// datagram.
    pub(crate) fn handle_keys(
        &mut self,
        peer: &Peer,
        body: KeysBody,
        key: KeyId,
        cx: &mut Context<'_>,
    ) -> Result<(), Rejection> {
        if cx.sender(peer).is_none() {
            return Ok(());
        }
        match body {
            KeysBody::Change { request, order } => {
                let result = self.handle_order(peer, &order, key, cx);
                // Reply even if the order was refused. The sender detects the refusal by seeing
                // that the reported keys haven't changed.
                let report = KeysBody::Report { request, report: self.key_report() };
                cx.send(peer.from, peer.session, Body::Keys(report));
                result
            }
            // The first key in a report is the sender's primary key, so the report must be sealed
            // with it. Otherwise, anyone with an old key could confirm a change on any member's
            // behalf.
            KeysBody::Report { report, .. } if report.keys.first() != Some(&key) => {
                Err(Rejection::Malformed)
            }
            KeysBody::Report { request, report } => {
                self.handle_report(peer, request, report, cx);
                Ok(())
            }
        }
    }

    fn handle_order(
        &mut self,
        peer: &Peer,
        order: &KeyOrder,
        key: KeyId,
        cx: &mut Context<'_>,
    ) -> Result<(), Rejection> {
        if !self.keys.may_change_keys(key) {
            // Ignore the order, but only report it as refused if it could have changed something.
            return if self.has_no_effect(order) {
                Ok(())
            } else {
                Err(Rejection::KeyChangeRefused)
            };
        }
        if self.execute(order, cx) {
            let by = &peer.sender.name;
            let seals = self.keys.id();
            let keys = self.keys.status().len();
            tracing::info!(%by, %seals, keys, "a member has changed the keys");
        }
        Ok(())
    }

    /// Returns whether an order only requests a report, or repeats a step that this node has
    /// already taken. Such repeats are normal: the initiator switches keys last, so it retries
    /// `Seal` using the retired key.
    fn has_no_effect(&self, order: &KeyOrder) -> bool {
        match order {
            KeyOrder::Report => true,
            KeyOrder::Accept(cookie) | KeyOrder::Seal(cookie) => {
                self.keys.replaced(cookie).id() == self.keys.id()
            }
            KeyOrder::Revoke(_) | KeyOrder::Only(_) => false,
        }
    }

    fn handle_report(
        &mut self,
        peer: &Peer,
        request: RequestId,
        report: KeyReport,
        cx: &mut Context<'_>,
    ) {
        let Some(change) = self.key_changes.waiting.get_mut(&request) else { return };
        change.reports.insert((peer.hash, peer.session), report);
        if change.silent(cx.members).next().is_none() {
            self.finish(request, cx);
        }
    }

    /// Returns whether the rotation lock permits `order`, taking the lock if needed. An order for a
    /// revoked key bypasses the lock, since that key will never be accepted.
    fn try_lock_for(&mut self, order: &KeyOrder, lock_time: Duration, cx: &Context<'_>) -> bool {
        let (KeyOrder::Accept(cookie) | KeyOrder::Seal(cookie) | KeyOrder::Only(cookie)) = order
        else {
            return true;
        };
        let id = self.keys.replaced(cookie).id();
        self.keys.find_revoked(id).is_some() || self.key_changes.try_lock(id, lock_time, cx.now)
    }

    /// Applies an order to this node's key ring. Returns whether anything changed.
    fn execute(&mut self, order: &KeyOrder, cx: &mut Context<'_>) -> bool {
        if !self.try_lock_for(order, KEY_CHANGE_LOCK, cx) {
            return false;
        }
        let before = self.key_report();
        match order {
            KeyOrder::Report => {}
            KeyOrder::Accept(cookie) => _ = self.keys.accept(cookie, KeyRole::Next),
            KeyOrder::Revoke(id) => self.keys.revoke(*id),
            KeyOrder::Seal(cookie) | KeyOrder::Only(cookie) => {
                let id = self.keys.accept(cookie, KeyRole::Next);
                self.seal_with(id, cx);
                if matches!(order, KeyOrder::Only(_)) && self.keys.id() == id {
                    self.keys.revoke_others();
                }
            }
        }
        self.key_report() != before
    }

    fn seal_with(&mut self, id: KeyId, cx: &mut Context<'_>) {
        if self.keys.seal_with(id) {
            let cookie = self.keys.primary().cookie.clone();
            cx.output(Output::NewCookie { key: id, cookie });
        }
    }

    /// Called when a member reports that this node's primary key has been revoked. If peers have
    /// been using another key in the ring, this node must have missed a rotation, so it switches to
    /// that key.
    pub(crate) fn own_key_revoked(&mut self, cx: &mut Context<'_>) {
        let refused = self.keys.id();
        if let Some(id) = self.keys.last_used_by_others().map(|key| key.id) {
            self.seal_with(id, cx);
            self.keys.retire_next_keys();
            // Revoke the old key locally too, since replies to other pending Hellos may still be
            // sealed with it.
            self.keys.revoke(refused);
        }
    }

    fn key_report(&self) -> KeyReport {
        let keys = self.keys.status().iter().map(|key| key.id).collect();
        KeyReport { keys, saved: self.saved_key == Some(self.keys.id()) }
    }
}
