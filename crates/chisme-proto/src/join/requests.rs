//! Tracks the application's `connect` and `ping` requests until they complete.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use rand::RngExt;

use super::Join;
use super::dial::{Attempt, DialReason};
use crate::context::{Context, Timer};
use crate::membership::Peer;
use crate::types::{Id, NameHash, canonical, is_usable};
use crate::wire::{Body, HelloAck, Nonce, Token};
use crate::{
    Contact, ContactReport, ContactResult, Instant, MAX_CONTACTS, NodeName, Output, RequestId,
};

/// The maximum number of concurrent `connect` requests.
pub(super) const MAX_REQUESTS: usize = 64;

/// How long further `connect` requests for the same contacts share a request's attempts. A peer
/// answers only 20 Hellos in a burst. Later requests dial anew, so that they get the full timeout.
const SHARING_WINDOW: Duration = Duration::from_millis(200);

/// The maximum number of requests that share the attempts of another.
const MAX_SHARERS: usize = 4_096;

/// The maximum number of concurrent `ping` requests.
pub(super) const MAX_PINGS: usize = 4_096;

/// The number of Echos sent before a ping fails.
const PING_TRIES: u8 = 3;
const PING_PERIOD: Duration = Duration::from_millis(333);

/// A pending `connect` request. It completes when all of its attempts have ended.
#[derive(Debug)]
pub(super) struct ConnectRequest {
    /// The contacts that the application has asked for.
    contacts: Vec<Contact>,
    started: Instant,
    /// The later requests for the same contacts, which get the same report.
    sharers: Vec<RequestId>,
    /// One report per contact, in request order.
    reports: Vec<PendingReport>,
    /// Maps each attempt in progress to its index in `reports`.
    waiting: BTreeMap<Nonce, usize>,
}

impl ConnectRequest {
    fn can_be_shared(&self, contacts: &[Contact], now: Instant) -> bool {
        if now - self.started >= SHARING_WINDOW || self.sharers.len() >= MAX_SHARERS {
            return false;
        }
        // Name servers shuffle their answers.
        contacts.iter().all(|contact| self.contacts.contains(contact))
            && self.contacts.iter().all(|contact| contacts.contains(contact))
    }
}

/// The report for one contact. `result` stays `None` if the request completes before the contact
/// answers.
#[derive(Debug)]
struct PendingReport {
    addr: SocketAddr,
    result: Option<ContactResult>,
}

/// A pending `ping` request.
#[derive(Debug)]
pub(super) struct PingRequest {
    id: Id,
    token: Token,
    started: Instant,
    tries: u8,
}

impl Join {
    /// Dials the application's contacts and reports the results as [`Output::Connected`].
    pub(crate) fn connect(&mut self, id: RequestId, contacts: Vec<Contact>, cx: &mut Context<'_>) {
        let mut pending = self.requests.values_mut();
        if let Some(first) = pending.find(|first| first.can_be_shared(&contacts, cx.now)) {
            first.sharers.push(id);
            return;
        }
        let mut request = ConnectRequest {
            contacts: contacts.clone(),
            started: cx.now,
            sharers: Vec::new(),
            reports: Vec::new(),
            waiting: BTreeMap::new(),
        };
        let has_room = self.requests.len() < MAX_REQUESTS;
        for (index, contact) in contacts.into_iter().enumerate() {
            let addr = canonical(contact.addr);
            let mut result = None;
            if !cx.allows(addr) {
                result = Some(ContactResult::NotAllowed);
            } else if !has_room || index >= MAX_CONTACTS {
                result = Some(ContactResult::TooManyDials);
            } else if !is_usable(addr) {
                result = Some(ContactResult::NoAnswer);
            } else {
                let nonce = self.dial(addr, contact.wanted_name, DialReason::Connect(id), cx);
                request.waiting.insert(nonce, index);
            }
            request.reports.push(PendingReport { addr, result });
        }
        self.requests.insert(id, request);
        self.finish_request(id, cx);
    }

    /// Follows a HelloAck's redirect to the wanted node, which runs on another port of `peer`'s
    /// host.
    pub(super) fn dial_sibling(
        &mut self,
        peer: &Peer,
        ack: &HelloAck,
        dial_reason: DialReason,
        wanted_name: &NodeName,
        cx: &mut Context<'_>,
    ) {
        let Some(port) = ack.sibling_port else { return };
        let addr = SocketAddr::new(peer.from.ip(), port);
        let DialReason::Connect(id) = dial_reason else {
            self.dial_in_background(addr, Some(wanted_name.clone()), dial_reason, cx);
            return;
        };
        let Some(request) = self.requests.get(&id) else { return };
        if request.reports.len() >= MAX_CONTACTS {
            return;
        }
        let is_tried = request.reports.iter().any(|line| line.addr == addr);
        if is_tried || self.attempts.values().any(|attempt| attempt.addr == addr) {
            return;
        }
        let nonce = self.dial(addr, Some(wanted_name.clone()), dial_reason, cx);
        if let Some(request) = self.requests.get_mut(&id) {
            request.waiting.insert(nonce, request.reports.len());
            request.reports.push(PendingReport { addr, result: None });
        }
    }

    /// Records the result of one attempt of a `connect` request.
    pub(super) fn request_attempt_ended(
        &mut self,
        id: RequestId,
        nonce: Nonce,
        attempt: &Attempt,
        result: ContactResult,
        cx: &mut Context<'_>,
    ) {
        let is_found = result.is_member();
        let Some(request) = self.requests.get_mut(&id) else { return };
        if let Some(line) = request.waiting.remove(&nonce) {
            request.reports[line].result = Some(result);
        }
        // Once the named node is found, cancel the remaining attempts.
        if is_found && attempt.wanted_name.is_some() {
            for other in std::mem::take(&mut request.waiting).into_keys() {
                self.attempts.remove(&other);
                cx.timers.clear(Timer::Dial(other));
            }
        }
        self.finish_request(id, cx);
    }

    /// Completes a request if all of its attempts have ended.
    fn finish_request(&mut self, id: RequestId, cx: &mut Context<'_>) {
        let is_done = self.requests.get(&id).is_some_and(|request| request.waiting.is_empty());
        if !is_done {
            return;
        }
        let Some(request) = self.requests.remove(&id) else { return };
        let mut report = Vec::new();
        for PendingReport { addr, result } in request.reports {
            if let Some(result) = result {
                report.push(ContactReport { addr, result });
            }
        }
        for id in [id].into_iter().chain(request.sharers) {
            cx.output(Output::Connected { request: id, report: report.clone() });
        }
    }

    /// Measures the round-trip time to a member and reports it as [`Output::Ponged`].
    pub(crate) fn ping(&mut self, request: RequestId, name: &NodeName, cx: &mut Context<'_>) {
        match cx.members.find(NameHash::of(name)) {
            Some(entry) if entry.is_up() && self.pings.len() < MAX_PINGS => {
                let token = Token(cx.rng.random());
                let ping = PingRequest { id: entry.id(), token, started: cx.now, tries: 0 };
                self.pings.insert(request, ping);
                self.ping_due(request, cx);
            }
            _ => cx.output(Output::Ponged { request, rtt: None }),
        }
    }

    /// Sends a ping's next Echo, or fails the ping if it has run out of tries.
    pub(crate) fn ping_due(&mut self, request: RequestId, cx: &mut Context<'_>) {
        let Some(ping) = self.pings.get_mut(&request) else { return };
        if ping.tries == PING_TRIES {
            self.pings.remove(&request);
            return cx.output(Output::Ponged { request, rtt: None });
        }
        ping.tries += 1;
        ping.started = cx.now;
        cx.timers.set(Timer::Ping(request), cx.now + PING_PERIOD);
        let Some(entry) = cx.members.at(ping.id.index) else { return };
        // Bypass path validation, which would inflate the measured round-trip time.
        let addrs = match entry.path() {
            Some(path) => vec![path],
            None => cx.local.candidates(&entry.endpoints()),
        };
        for addr in addrs {
            cx.send(addr, ping.id.session, Body::Echo(ping.token.into()));
        }
    }

    /// Handles an Echo reply to an application ping or a name conflict probe.
    ///
    /// Returns an RTT sample only for a ping that was sent once, because a late reply to an earlier
    /// try would look too fast.
    pub(crate) fn handle_echo_reply(
        &mut self,
        peer: &Peer,
        token: Token,
        cx: &mut Context<'_>,
    ) -> Option<(Id, Duration)> {
        self.holder_answered(peer, token, cx);
        let mut pings = self.pings.iter();
        let (&request, _) =
            pings.find(|(_, ping)| ping.token == token && ping.id.session == peer.session)?;
        let ping = self.pings.remove(&request)?;
        cx.timers.clear(Timer::Ping(request));
        let rtt = cx.now - ping.started;
        cx.output(Output::Ponged { request, rtt: Some(rtt) });
        if ping.tries == 1 { Some((ping.id, rtt)) } else { None }
    }
}
