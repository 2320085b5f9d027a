//! Opens inbound datagrams: authenticates and parses them, and rejects those that are not for this
//! node.
//!
//! See protocol.md, "Receiving", for the order of the checks. The final check is in `replay`.

use std::net::SocketAddr;
use std::time::Duration;

use zeroize::Zeroizing;

use super::outbound::seal_in_place;
use super::rate_limits::{AnswerClass, class_at};
use super::{PADDED_HANDSHAKE_LEN, Security};
use crate::context::{Action, Context};
use crate::crypto::{Key, TAG_LEN};
use crate::membership::Peer;
use crate::types::{NameHash, is_usable};
use crate::wire::envelope::{self, Header, Opened, Sequence};
use crate::wire::{self, Body, Kind, Nonce, Notice, RefusalBody, RefusedStep, Sender};
use crate::{KeyId, Output, Rejection, Session};

/// How long a new process relies on its seeds alone. Without this, an ordinary restart would start
/// a handshake with every member that checks on the previous process.
const SEEDS_HEAD_START: Duration = Duration::from_secs(1);

/// An authenticated datagram addressed to this node.
#[derive(Debug)]
#[expect(clippy::large_enum_variant, reason = "nearly all datagrams are named, and none is stored")]
pub(crate) enum Inbound<'a> {
    Named(Datagram<'a>),
    /// A Redial that is no known replay, and within the rate limit for answers.
    Redial(Session, Nonce),
    RedialAck(Session, Nonce),
    /// The kind is unknown, or the answer would exceed a rate limit.
    Ignored,
}

/// A datagram that names its sender.
#[derive(Debug)]
pub(crate) struct Datagram<'a> {
    pub(crate) peer: Peer,
    pub(crate) body: Body<'a>,
    /// The sender's anti-entropy digest, if attached.
    pub(crate) digest: Option<u64>,
    /// The keys that the sender has revoked.
    pub(crate) revoked: Vec<KeyId>,
    /// The key that authenticated the datagram.
    pub(crate) key: KeyId,
    pub(super) sequence: Sequence,
    pub(super) tag: [u8; TAG_LEN],
}

impl Security {
    /// Authenticates and parses a datagram, decrypting it into `plain`.
    pub(crate) fn open<'a>(
        &mut self,
        from: SocketAddr,
        bytes: &'a [u8],
        plain: &'a mut Vec<u8>,
        cx: &mut Context<'_>,
    ) -> Result<Inbound<'a>, Rejection> {
        let opened = envelope::open(&self.keys, bytes, plain);
        if opened == Err(Rejection::UnknownKey) {
            self.refuse_revoked_key(from, bytes, cx);
        }
        let Opened { header, body, key } = opened?;
        let Some(kind) = Kind::from_u8(header.kind) else {
            cx.counters.unknown_kinds += 1;
            return Ok(Inbound::Ignored);
        };
        if !is_for_this_node(&header, kind, cx) {
            if header.sender != cx.local.session
                && let Ok(parsed) = wire::parse(kind, body)
            {
                self.redial_former_peer(from, &parsed.sender, tag_of(bytes), cx);
            }
            return Err(Rejection::NotForUs);
        }
        let speaks = cx.config.versions.min..=cx.config.versions.max;
        if !kind.is_frozen() && !speaks.contains(&header.version) {
            return Err(Rejection::WrongVersion);
        }
        if kind.is_anonymous() {
            let body = wire::parse_anonymous(kind, body).map_err(|_| Rejection::Malformed)?;
            let inbound = self.check_anonymous(&body, from, header.sender, tag_of(bytes), cx)?;
            if matches!(inbound, Inbound::Redial(..)) {
                self.keys.note_use(key, cx.now);
            }
            return Ok(inbound);
        }
        let mut parsed = wire::parse(kind, body).map_err(|_| Rejection::Malformed)?;
        if matches!(kind, Kind::Hello | Kind::Proof) && bytes.len() < PADDED_HANDSHAKE_LEN {
            // Without padding, the reply could be larger than the request, allowing amplification
            // attacks.
            return Err(Rejection::Malformed);
        }
        if !is_usable(from) || !parsed.sender.endpoints.all().all(is_usable) {
            return Err(Rejection::Malformed);
        }
        // Drop endpoints outside the allowed networks. If none remain, the source address is used.
        parsed.sender.endpoints = cx.restrict(parsed.sender.endpoints);
        cx.counters.unknown_sections += u64::from(parsed.unknown_sections);
        Ok(Inbound::Named(Datagram {
            peer: Peer {
                from,
                hash: NameHash::of(&parsed.sender.name),
                session: header.sender,
                sender: parsed.sender,
                is_proved: matches!(parsed.body, Body::Proof(_) | Body::Welcome(_)),
            },
            body: parsed.body,
            digest: parsed.digest,
            revoked: parsed.revoked,
            key,
            sequence: header.sequence,
            tag: tag_of(bytes),
        }))
    }

    /// Redials an unknown node that still sends to an earlier process at this address. Such a node
    /// takes that process for frozen, so it does not redial by itself. Without this, the rejoin in
    /// the `restart-in-outage` scenario takes up to 11 s.
    fn redial_former_peer(
        &mut self,
        from: SocketAddr,
        sender: &Sender,
        tag: [u8; TAG_LEN],
        cx: &mut Context<'_>,
    ) {
        if cx.now - cx.local.started < SEEDS_HEAD_START {
            return;
        }
        if sender.name == cx.local.name || cx.members.find(NameHash::of(&sender.name)).is_some() {
            return;
        }
        // A probe may come from a temporary port, so prefer the advertised one.
        let to = sender.endpoints.all().find(|addr| addr.ip() == from.ip()).unwrap_or(from);
        // The datagram may be a replay, so answer it only once.
        if !is_usable(to) || !self.answers.is_first(AnswerClass::Outdated, tag, cx.now) {
            return;
        }
        if self.may_answer(AnswerClass::Outdated, to, cx) {
            cx.act(Action::Redial(to));
        }
    }

    /// Limits the answers to Redials like those to Hellos. A RedialAck needs no check, because its
    /// nonce is valid only once.
    fn check_anonymous(
        &mut self,
        body: &Body<'_>,
        from: SocketAddr,
        sender: Session,
        tag: [u8; TAG_LEN],
        cx: &mut Context<'_>,
    ) -> Result<Inbound<'static>, Rejection> {
        let redial = match body {
            Body::Redial(redial) if is_usable(from) => redial,
            Body::RedialAck(nonce) => return Ok(Inbound::RedialAck(sender, *nonce)),
            _ => return Err(Rejection::Malformed),
        };
        let sent_at = u64::from_be_bytes(redial.sent_at);
        let class = class_at(cx.local.clock.unix_millis(cx.now), sent_at);
        if !self.answers.is_first(class, tag, cx.now) {
            return Err(Rejection::Replayed);
        }
        if sender == cx.local.session || !self.may_answer(class, from, cx) {
            return Ok(Inbound::Ignored);
        }
        Ok(Inbound::Redial(sender, redial.nonce))
    }

    /// Answers a Hello that was sealed with a revoked key, so that its sender learns why it cannot
    /// join. A Redial is answered, so that such a Hello follows.
    fn refuse_revoked_key(&mut self, to: SocketAddr, bytes: &[u8], cx: &mut Context<'_>) {
        let Some((key, caller, body)) = self.answer_to_revoked(bytes, cx) else { return };
        // The datagram may be a replay, so answer it only once.
        if !self.answers.is_first(AnswerClass::Outdated, tag_of(bytes), cx.now) {
            return;
        }
        if !self.may_answer(AnswerClass::Outdated, to, cx) {
            return;
        }
        let (header, mut bytes) = self.encode_unsealed(caller, &body, None, cx);
        seal_in_place(&key, &header, &mut bytes, cx);
        cx.output(Output::Transmit { to, bytes, probe: None, swim: None });
    }

    /// Opens a Hello or Redial sealed with a revoked key. Returns the key, the sender's session and
    /// the answer.
    fn answer_to_revoked(
        &self,
        bytes: &[u8],
        cx: &Context<'_>,
    ) -> Option<(Key, Session, Body<'static>)> {
        let key = self.keys.find_revoked(envelope::key_id(bytes).ok()?)?;
        let mut plain = Zeroizing::new(Vec::new());
        let opened = envelope::open_with(key, bytes, &mut plain).ok()?;
        let kind = Kind::from_u8(opened.header.kind)?;
        let answer = match wire::parse_anonymous(kind, opened.body).ok()? {
            Body::Redial(redial) => Body::RedialAck(redial.nonce),
            Body::Hello(hello) if bytes.len() >= PADDED_HANDSHAKE_LEN => {
                Body::Refused(RefusalBody {
                    step: RefusedStep::Dial(hello.nonce),
                    code: RefusalBody::REVOKED_KEY,
                    versions: cx.config.versions,
                    holder: None,
                })
            }
            _ => return None,
        };
        Some((key.clone(), opened.header.sender, answer))
    }
}

/// Returns a datagram's authentication tag.
fn tag_of(bytes: &[u8]) -> [u8; TAG_LEN] {
    *bytes.last_chunk().expect("the envelope has checked the length")
}

fn is_for_this_node(header: &Header, kind: Kind, cx: &Context<'_>) -> bool {
    if matches!(kind, Kind::Hello | Kind::Redial) {
        return header.receiver == Session::NONE;
    }
    // Reject our own datagrams, except for the HelloAck that we receive after dialling one of our
    // own addresses.
    let is_from_another = kind == Kind::HelloAck || header.sender != cx.local.session;
    header.receiver == cx.local.session && is_from_another
}

/// Methods that handle datagrams from superseded sessions.
impl Security {
    /// Tells a peer that a newer session exists under its name. If that session is still running,
    /// the peer gives up the name. Otherwise, the peer switches to an even newer session.
    pub(crate) fn notify_stale_session(&mut self, peer: &Peer, cx: &mut Context<'_>) {
        let Some(session) = newest_session(peer.hash, cx) else { return };
        if session <= peer.session || !self.may_answer(AnswerClass::Outdated, peer.from, cx) {
            return;
        }
        let mut holder = None;
        if let Some(entry) = cx.members.in_session(peer.hash, session)
            && entry.is_up()
        {
            holder = Some(entry.reachable());
        } else if peer.hash == cx.local.hash {
            holder = Some(cx.local.endpoints);
        }
        let notice = match holder {
            Some(holder) => Notice::Conflict { session, holder },
            None => Notice::Superseded { session },
        };
        cx.send(peer.from, peer.session, Body::Notice(notice));
    }
}

/// Returns the newest session that has held a name, which may be this node's own name. A process
/// that was never admitted does not count, or it would supersede the name's holder.
fn newest_session(hash: NameHash, cx: &Context<'_>) -> Option<Session> {
    if hash == cx.local.hash {
        return Some(cx.local.session);
    }
    cx.members.find(hash).map(|entry| entry.id().session)
}
