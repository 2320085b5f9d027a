//! Opens inbound datagrams, checks them for replays and limits answers; seals outbound datagrams.
//!
//! PROTOCOL.md has the order of the checks, under "Receiving".

mod key_rotation;
mod name_map;
mod rate_limits;
mod rejections;
mod replay;

use std::net::SocketAddr;
use std::time::Duration;

use zeroize::Zeroizing;

use crate::context::{Action, Context};
use crate::crypto::{Key, TAG_LEN};
use crate::limit::OncePer;
use crate::membership::Peer;
use crate::types::{Index, NameHash, is_usable};
use crate::wire::envelope::{self, Header, Opened, Salt, Sequence};
use crate::wire::{self, Body, Challenge, Hello, Kind, Notice, RefusalBody};
use crate::{Event, KeyId, KeyRing, Output, Rejection, Session, Usage};
use key_rotation::KeyChanges;
use rate_limits::{AnswerClass, Answers};
use rejections::Rejections;
use replay::{Verdict, Windows};

/// The length of Hello and Proof. No HelloAck is longer, so an attacker cannot use a node to send
/// more than it sent itself.
const ASKING_LEN: usize = 448;

/// How often one member is sent something that it did not ask for.
const UNREQUESTED_PERIOD: Duration = Duration::from_millis(100);
const MAX_UNREQUESTED: usize = 4_096;

pub(crate) struct Transport {
    pub(crate) keys: KeyRing,
    /// The key of the cookie that the next start of this process finds.
    pub(crate) saved_key: Option<KeyId>,
    salt: Salt,
    sequence: Sequence,
    pub(crate) windows: Windows,
    answers: Answers,
    rejections: Rejections,
    /// The members that were sent something of late that they did not ask for.
    pub(crate) unrequested: OncePer<Index>,
    key_changes: KeyChanges,
}

/// An authentic datagram for this node.
#[derive(Debug)]
pub(crate) struct Datagram<'a> {
    pub(crate) peer: Peer,
    pub(crate) body: Body<'a>,
    /// The digest of what the sender knows.
    pub(crate) digest: Option<u64>,
    /// The keys that the sender has revoked.
    pub(crate) revoked: Vec<KeyId>,
    /// The key that opened it.
    pub(crate) key: KeyId,
    sequence: Sequence,
    tag: [u8; TAG_LEN],
}

impl Transport {
    pub(crate) fn new(keys: KeyRing, salt: Salt, now: crate::Instant) -> Self {
        Self {
            keys,
            saved_key: None,
            salt,
            sequence: Sequence::default(),
            windows: Windows::default(),
            answers: Answers::new(now),
            rejections: Rejections::new(),
            unrequested: OncePer::new(UNREQUESTED_PERIOD, MAX_UNREQUESTED),
            key_changes: KeyChanges::default(),
        }
    }

    /// Opens a datagram, which may need `plain`. Returns none if its kind is unknown.
    pub(crate) fn open<'a>(
        &mut self,
        from: SocketAddr,
        bytes: &'a [u8],
        plain: &'a mut Vec<u8>,
        cx: &mut Context<'_>,
    ) -> Result<Option<Datagram<'a>>, Rejection> {
        if !cx.allows(from) {
            return Err(Rejection::NotAllowed);
        }
        let opened = envelope::open(&self.keys, bytes, plain);
        if opened == Err(Rejection::UnknownKey) {
            self.tell_revoked(from, bytes, cx);
        }
        let Opened { header, body, key, is_encrypted } = opened?;
        // After authentication, so that only a node with the cookie is reported for this reason.
        if !is_encrypted && self.keys.requires_encryption() {
            return Err(Rejection::Unencrypted);
        }
        let Some(kind) = Kind::from_u8(header.kind) else {
            cx.counters.unknown_kinds += 1;
            return Ok(None);
        };
        if !is_for_this_node(&header, kind, cx) {
            return Err(Rejection::NotForUs);
        }
        let speaks = cx.config.versions.min..=cx.config.versions.max;
        if !kind.is_frozen() && !speaks.contains(&header.version) {
            return Err(Rejection::WrongVersion);
        }
        let mut parsed = wire::parse(kind, body).map_err(|_| Rejection::Malformed)?;
        if matches!(kind, Kind::Hello | Kind::Proof) && bytes.len() < ASKING_LEN {
            // The answer could be longer.
            return Err(Rejection::Malformed);
        }
        if kind == Kind::Keys && !is_encrypted {
            // It may contain the secret of a cookie.
            return Err(Rejection::Malformed);
        }
        if !is_usable(from) || !parsed.sender.endpoints.all().all(is_usable) {
            return Err(Rejection::Malformed);
        }
        // Without an endpoint, the source address counts.
        parsed.sender.endpoints = cx.restrict(parsed.sender.endpoints);
        cx.counters.unencrypted += u64::from(!is_encrypted);
        cx.counters.unknown_sections += u64::from(parsed.unknown_sections);
        Ok(Some(Datagram {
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

    /// Checks a Hello against recent ones, and everything else against the window of its sender. `is_proved`
    /// says that the datagram echoes a nonce or a challenge of this node, so it cannot be a replay. If there is
    /// no room for another window, those go whose names are not wanted.
    pub(crate) fn check_replay(
        &mut self,
        datagram: &Datagram<'_>,
        is_proved: bool,
        is_wanted: impl Fn(NameHash) -> bool,
        cx: &mut Context<'_>,
    ) -> Result<(), Rejection> {
        let Datagram { peer, sequence, .. } = datagram;
        if let Body::Hello(hello) = &datagram.body {
            let class = rate_limits::class_of(hello, cx.me.clock.unix_millis(cx.now));
            return self.check_tag(class, datagram, cx);
        }
        if peer.hash == cx.me.hash && peer.session == cx.me.session {
            return Ok(());
        }
        if cx.is_too_far(peer.session) {
            // A window would keep the name locked after its owner has corrected its clock. The tag shows replays.
            if !is_proved {
                return Err(Rejection::Replayed);
            }
            return self.check_tag(AnswerClass::Outdated, datagram, cx);
        }
        self.windows.set_live(cx.members.up() + 1);
        let mut verdict = self.windows.accept(peer.hash, peer.session, *sequence, is_proved);
        if verdict == Verdict::OverLimit {
            // Nodes that were refused must not keep newcomers out.
            self.windows.keep_only(|name| is_wanted(name) || cx.members.find(name).is_some());
            verdict = self.windows.accept(peer.hash, peer.session, *sequence, is_proved);
        }
        match verdict {
            Verdict::Fresh => return Ok(()),
            Verdict::OverLimit => return Err(Rejection::OverLimit),
            Verdict::Replayed => {}
            // A faulty member may have forged a sequence number in the name of this one. Then this node rejects
            // everything that the member itself sends. Its answer to a Hello moves the window back.
            Verdict::TooOld | Verdict::TooFar => {
                if is_proved && matches!(datagram.body, Body::HelloAck(_)) {
                    self.windows.confirm(peer.hash, peer.session, *sequence);
                    return Ok(());
                }
                if let Some(entry) = cx.sender(peer) {
                    let addrs = cx.where_to_dial(entry);
                    cx.act(Action::Dial { addrs, member: Some(entry.id()) });
                }
            }
            Verdict::OlderSession => {
                self.tell_outdated(peer, cx);
                // The node has forgotten this member, and heard of it again from others. What it sends may be a
                // replay until it has answered.
                if cx.sender(peer).is_some() {
                    cx.dial_back(peer);
                }
            }
        }
        Err(Rejection::Replayed)
    }

    /// Rejects a datagram if another one with the same tag came before.
    fn check_tag(
        &mut self,
        class: AnswerClass,
        datagram: &Datagram<'_>,
        cx: &Context<'_>,
    ) -> Result<(), Rejection> {
        if self.answers.is_first(class, datagram.tag, cx.now) {
            Ok(())
        } else {
            Err(Rejection::Replayed)
        }
    }

    /// Counts a rejected datagram, and reports its source at a bounded rate.
    pub(crate) fn reject(&mut self, from: SocketAddr, reason: Rejection, cx: &mut Context<'_>) {
        cx.counters.reject(reason);
        if let Some(count) = self.rejections.note(from, reason, cx.now) {
            cx.event(Event::Rejected { from, reason, count });
        }
    }

    /// Returns whether this node may answer a Hello.
    pub(crate) fn may_answer_hello(
        &mut self,
        peer: &Peer,
        hello: &Hello,
        cx: &mut Context<'_>,
    ) -> bool {
        let class = rate_limits::class_of(hello, cx.me.clock.unix_millis(cx.now));
        self.may_answer(class, peer.from, cx)
    }

    /// Returns whether one more answer may go to `to`, and counts it if not.
    fn may_answer(&mut self, class: AnswerClass, to: SocketAddr, cx: &mut Context<'_>) -> bool {
        let may = self.answers.may_answer(class, to, cx.now);
        if !may {
            cx.counters.answers_limited += 1;
        }
        may
    }

    /// Returns the newest session of a name that this node knows, its own name included.
    pub(crate) fn newest_session(&self, hash: NameHash, cx: &Context<'_>) -> Option<Session> {
        if hash == cx.me.hash {
            return Some(cx.me.session);
        }
        let known = cx.members.find(hash).map(|entry| entry.id().session);
        known.max(self.windows.newest(hash))
    }

    /// Tells a process that its session is not the newest of its name. It then takes a session above the newest
    /// one, or stops if that one is up.
    pub(crate) fn tell_outdated(&mut self, peer: &Peer, cx: &mut Context<'_>) {
        let Some(session) = self.newest_session(peer.hash, cx) else { return };
        if session <= peer.session || !self.may_answer(AnswerClass::Outdated, peer.from, cx) {
            return;
        }
        let mut holder = None;
        if let Some(entry) = cx.members.in_session(peer.hash, session)
            && entry.is_up()
        {
            holder = Some(entry.reachable());
        } else if peer.hash == cx.me.hash {
            holder = Some(cx.me.endpoints);
        }
        let notice = match holder {
            Some(holder) => Notice::Conflict { session, holder },
            None => Notice::Superseded { session },
        };
        cx.send(peer.from, peer.session, Body::Notice(notice));
    }

    /// Answers a Hello that was sealed with a revoked key, so that its sender learns why it cannot join.
    fn tell_revoked(&mut self, to: SocketAddr, bytes: &[u8], cx: &mut Context<'_>) {
        let Some((key, caller, hello)) = self.open_revoked_hello(bytes) else { return };
        // Like an old Hello, it may be a replay.
        if !self.answers.is_first(AnswerClass::Outdated, tag_of(bytes), cx.now) {
            return;
        }
        if !self.may_answer(AnswerClass::Outdated, to, cx) {
            return;
        }
        let body = Body::Refused(RefusalBody {
            nonce: hello.nonce,
            challenge: Challenge([0; 16]),
            code: RefusalBody::REVOKED_KEY,
            versions: cx.config.versions,
            addr: None,
        });
        let (header, mut bytes) = self.write(caller, &body, None, cx);
        self.close(&key, &header, &mut bytes, cx);
        cx.output(Output::Transmit { to, bytes, question: None });
    }

    /// Returns a Hello that was sealed with a revoked key, with that key and the session of its sender.
    fn open_revoked_hello(&self, bytes: &[u8]) -> Option<(Key, Session, Hello)> {
        let key = self.keys.find_revoked(envelope::key_id(bytes).ok()?)?;
        let mut plain = Zeroizing::new(Vec::new());
        let opened = envelope::open_with(key, bytes, &mut plain).ok()?;
        if !opened.is_encrypted && self.keys.requires_encryption() {
            return None;
        }
        if opened.header.kind != Kind::Hello as u8 || bytes.len() < ASKING_LEN {
            return None;
        }
        match wire::parse(Kind::Hello, opened.body).ok()?.body {
            Body::Hello(hello) => Some((key.clone(), opened.header.sender, hello)),
            _ => None,
        }
    }

    /// Seals a body for the process `receiver`.
    pub(crate) fn seal(
        &mut self,
        receiver: Session,
        body: &Body<'_>,
        digest: Option<u64>,
        cx: &mut Context<'_>,
    ) -> Vec<u8> {
        let (header, mut datagram) = self.write(receiver, body, digest, cx);
        self.close(self.keys.primary(), &header, &mut datagram, cx);
        datagram
    }

    fn write(
        &mut self,
        receiver: Session,
        body: &Body<'_>,
        digest: Option<u64>,
        cx: &Context<'_>,
    ) -> (Header, Vec<u8>) {
        let kind = body.kind();
        self.sequence.0 += 1;
        let header = Header {
            version: cx.config.versions.min,
            kind: kind as u8,
            sender: cx.me.session,
            receiver,
            sequence: self.sequence,
        };
        let mut datagram = envelope::start();
        let mut sender = cx.me.as_sender();
        let all_endpoints = sender.endpoints;
        sender.endpoints = all_endpoints.firsts();
        // From others, the receiver knows the further endpoints, or it hears of them in updates.
        if names_all_endpoints(kind) {
            sender.endpoints = all_endpoints;
        }
        body.append_to(&sender, &mut datagram);
        if kind == Kind::HelloAck && datagram.len() + envelope::LONGEST_SEAL > ASKING_LEN {
            // It must not be longer than the Hello.
            datagram = envelope::start();
            sender.endpoints = all_endpoints.firsts();
            body.append_to(&sender, &mut datagram);
        }
        if let Some(digest) = digest {
            wire::attach_digest(digest, &mut datagram);
            wire::attach_revoked(&self.keys.revoked(), &mut datagram);
        }
        if matches!(kind, Kind::Hello | Kind::Proof) {
            wire::pad_to(ASKING_LEN, &mut datagram);
        }
        (header, datagram)
    }

    /// Authenticates a datagram, and encrypts it if all are encrypted or if it may contain a secret.
    fn close(&self, key: &Key, header: &Header, datagram: &mut Vec<u8>, cx: &mut Context<'_>) {
        let encrypts = self.keys.encrypts() || header.kind == Kind::Keys as u8;
        envelope::seal(key, encrypts.then_some(self.salt), header, datagram);
        debug_assert!(header.kind != Kind::HelloAck as u8 || datagram.len() <= ASKING_LEN);
        cx.counters.datagrams_sent += 1;
        cx.counters.bytes_sent += datagram.len() as u64;
    }

    pub(crate) fn usage(&self) -> Vec<Usage> {
        let mut all = vec![
            self.windows.usage(),
            self.rejections.usage(),
            self.unrequested.usage("unrequested"),
            self.key_changes.usage(),
        ];
        all.extend(self.answers.usage());
        all
    }
}

/// Returns the tag of an authentic datagram.
fn tag_of(bytes: &[u8]) -> [u8; TAG_LEN] {
    *bytes.last_chunk().expect("the envelope has checked the length")
}

/// Returns whether datagrams of a kind have all endpoints of their sender, and not only the first of each family.
const fn names_all_endpoints(kind: Kind) -> bool {
    matches!(kind, Kind::Hello | Kind::HelloAck | Kind::Proof | Kind::Welcome | Kind::EchoReply)
}

fn is_for_this_node(header: &Header, kind: Kind, cx: &Context<'_>) -> bool {
    if kind == Kind::Hello {
        return header.receiver == Session::NONE;
    }
    // The node's own Hello comes back when an address leads to the node itself, and so does its answer.
    let is_from_another = kind == Kind::HelloAck || header.sender != cx.me.session;
    header.receiver == cx.me.session && is_from_another
}
