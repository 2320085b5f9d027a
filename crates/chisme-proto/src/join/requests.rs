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

/// The limit of requests of the embedder that wait for an answer.
pub(super) const MAX_REQUESTS: usize = 64;

/// The maximum number of pings that wait for an answer. Each election of the embedder may have dozens.
pub(super) const MAX_PINGS: usize = 4_096;

/// Three tries, then a ping is given up.
const PING_TRIES: u8 = 3;
const PING_PERIOD: Duration = Duration::from_millis(333);

/// A `connect` of the embedder: done when all its attempts are.
#[derive(Debug)]
pub(super) struct ConnectRequest {
    /// One for each contact, in the order given.
    reports: Vec<PendingReport>,
    /// The attempts under way, and the places of the lines that they will fill.
    waiting: BTreeMap<Nonce, usize>,
}

/// The report about one contact. If the request ends before the contact has answered, the line stays empty.
#[derive(Debug)]
struct PendingReport {
    addr: SocketAddr,
    result: Option<ContactResult>,
}

/// A `ping` of the embedder.
#[derive(Debug)]
pub(super) struct PingRequest {
    id: Id,
    token: Token,
    started: Instant,
    tries: u8,
}

impl Join {
    /// Dials contacts of the embedder. Answers with [`Output::Connected`].
    pub(crate) fn connect(&mut self, id: RequestId, contacts: Vec<Contact>, cx: &mut Context<'_>) {
        let mut request = ConnectRequest { reports: Vec::new(), waiting: BTreeMap::new() };
        let has_room = self.requests.len() < MAX_REQUESTS;
        for (place, contact) in contacts.into_iter().enumerate() {
            let addr = canonical(contact.addr);
            let mut result = None;
            if !cx.allows(addr) {
                result = Some(ContactResult::NotAllowed);
            } else if !has_room || place >= MAX_CONTACTS || !is_usable(addr) {
                result = Some(ContactResult::NoAnswer);
            } else {
                let nonce = self.dial(addr, contact.wanted_name, DialReason::Connect(id), cx);
                request.waiting.insert(nonce, place);
            }
            request.reports.push(PendingReport { addr, result });
        }
        self.requests.insert(id, request);
        self.finish_request(id, cx);
    }

    /// The node that this node looks for lives on the same host as `peer`, behind another port.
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

    /// An attempt on behalf of a request has come to its end.
    pub(super) fn request_attempt_ended(
        &mut self,
        id: RequestId,
        nonce: Nonce,
        attempt: &Attempt,
        result: ContactResult,
        cx: &mut Context<'_>,
    ) {
        let is_found = matches!(result, ContactResult::Joined(_) | ContactResult::AlreadyKnown(_));
        let Some(request) = self.requests.get_mut(&id) else { return };
        if let Some(line) = request.waiting.remove(&nonce) {
            request.reports[line].result = Some(result);
        }
        // The node that the caller looked for is found. The other attempts end.
        if is_found && attempt.wanted_name.is_some() {
            for other in std::mem::take(&mut request.waiting).into_keys() {
                self.attempts.remove(&other);
                cx.timers.clear(Timer::Dial(other));
            }
        }
        self.finish_request(id, cx);
    }

    /// Answers a request if none of its attempts is under way.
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
        cx.output(Output::Connected { request: id, report });
    }

    /// Measures the round trip to a member. Answers with [`Output::Ponged`].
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

    /// Asks the member of a `ping` again, or gives it up.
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
        // A search of the path before the ping would count as part of the round trip.
        let addrs = match entry.path() {
            Some(path) => vec![path],
            None => cx.local.candidates(&entry.endpoints()),
        };
        for addr in addrs {
            cx.send(addr, ping.id.session, Body::Echo(ping.token.into()));
        }
    }

    /// A process has answered an Echo: a ping of the embedder, or a probe to the holder of a name. Returns the
    /// member and the round trip of a ping if they are certain: a late answer to an earlier try looks short.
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
