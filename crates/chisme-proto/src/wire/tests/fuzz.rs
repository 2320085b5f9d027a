//! Property tests for the wire format: no input causes a panic, parsed bodies are no larger than
//! their input, and encoded bodies round-trip.

use std::net::{SocketAddr, SocketAddrV4, SocketAddrV6};
use std::time::Duration;

use proptest::array::uniform16;
use proptest::collection::vec;
use proptest::option;
use proptest::prelude::{Strategy, any, prop_oneof, proptest};
use proptest::sample::{Index, select};

use crate::types::{Flags, MaxFreeze, NameHash, ProbeToken, ShortId, Status};
use crate::wire::codec::Encode;
use crate::wire::envelope::{HEADER_LEN, MAX_BODY};
use crate::wire::{
    Body, Challenge, Checkpoint, ContentId, DetectorMessage, EchoReply, Finding, Fragment,
    FragmentSet, Hello, HelloAck, Hint, Introduction, Item, KeyOrder, KeysBody, Kind,
    LastPublished, Leaving, LeavingAck, MAX_SWIM_PACKET, MIN_UPDATE_LEN, Nonce, Notice, Origin,
    Probe, ProbeAck, Proof, RefusalBody, RefusedStep, Relay, Request, Sender, Token, Update,
    Welcome, decode_all, encode, pad_to, parse, parse_updates, write_updates,
};
use crate::{
    DownCause, DownReason, Endpoints, KeyId, KeyReport, MemberState, NodeName, RequestId, Session,
    StretchedCookie, VersionRange,
};

pub(super) const ANY_NAME: &str = "[a-zA-Z0-9_.-]{1,127}@[a-zA-Z0-9_.-]{1,127}";

/// A pattern for names short enough that several updates fit in one datagram.
pub(super) const SHORT_NAME: &str = "[a-z0-9]{1,20}@[a-z0-9]{1,20}";

fn a_name(pattern: &'static str) -> impl Strategy<Value = NodeName> {
    pattern.prop_map(|text| NodeName::parse(&text).expect("valid"))
}

fn a_session() -> impl Strategy<Value = Session> {
    any::<u64>().prop_map(Session::from_u64)
}

/// Generates addresses without IPv6 flow info or scope id, which the wire format omits.
fn an_addr() -> impl Strategy<Value = SocketAddr> {
    prop_oneof![
        any::<([u8; 4], u16)>().prop_map(SocketAddr::from),
        any::<([u8; 16], u16)>().prop_map(SocketAddr::from),
    ]
}

fn endpoints() -> impl Strategy<Value = Endpoints> {
    let v4 = any::<([u8; 4], u16)>().prop_map(|(ip, port)| SocketAddrV4::new(ip.into(), port));
    let v6 =
        any::<([u8; 16], u16)>().prop_map(|(ip, port)| SocketAddrV6::new(ip.into(), port, 0, 0));
    (option::of(v4), option::of(v6)).prop_map(|(v4, v6)| Endpoints {
        v4,
        v6,
        ..Endpoints::default()
    })
}

fn flags() -> impl Strategy<Value = Flags> {
    any::<(u32, u16)>()
        .prop_map(|(bits, steps)| Flags::from_bits(bits, MaxFreeze::from_steps(steps)))
}

fn a_status() -> impl Strategy<Value = Status> {
    prop_oneof![
        4 => (select(MemberState::ALL), any::<u16>())
            .prop_map(|(state, incarnation)| Status::new(state, incarnation)),
        1 => any::<u16>().prop_map(Status::forgotten),
    ]
}

fn a_cause(names: &'static str) -> impl Strategy<Value = DownCause> {
    (select(DownReason::ALL), any::<u32>(), option::of(a_name(names))).prop_map(
        |(reason, millis, reported_by)| DownCause {
            reason,
            silence: Duration::from_millis(millis.into()),
            reported_by,
        },
    )
}

/// Generates valid updates with any state and cause. `names` is a regex for the node names.
pub(super) fn an_update(names: &'static str) -> impl Strategy<Value = Update> {
    let usable = endpoints().prop_filter("no member has them", Endpoints::are_usable);
    (a_name(names), a_session(), usable, a_status(), a_cause(names), flags()).prop_map(
        |(name, session, endpoints, status, cause, flags)| {
            Update::new(name, session, endpoints, status).with_cause(cause).with_flags(flags)
        },
    )
}

pub(super) fn a_hash() -> impl Strategy<Value = NameHash> {
    uniform16(any::<u8>()).prop_map(NameHash::from_bytes)
}

/// Random field values from which the test bodies are built.
#[derive(Clone, Debug)]
struct Parts {
    sender: Sender,
    nonce: Nonce,
    challenge: Challenge,
    versions: VersionRange,
    number: u32,
    addr: SocketAddr,
    maybe_addr: Option<SocketAddr>,
    name: Option<NodeName>,
    session: Option<Session>,
    port: Option<u16>,
    packet: Vec<u8>,
    updates: Vec<Update>,
}

fn parts() -> impl Strategy<Value = Parts> {
    let sender = (a_name(ANY_NAME), endpoints(), any::<u16>(), flags()).prop_map(
        |(name, endpoints, incarnation, flags)| Sender { name, endpoints, incarnation, flags },
    );
    let numbers = (any::<u64>(), uniform16(any::<u8>()), any::<(u8, u8)>(), any::<u32>());
    let addrs = (an_addr(), option::of(an_addr()));
    let last = (vec(any::<u8>(), 0..600), vec(an_update(SHORT_NAME), 0..4));
    let maybe = (option::of(a_name(ANY_NAME)), option::of(a_session()), option::of(any::<u16>()));
    (sender, numbers, addrs, maybe, last).prop_map(
        |(sender, (nonce, challenge, (min, max), number), addrs, maybe, (packet, updates))| Parts {
            sender,
            nonce: Nonce(nonce),
            challenge: Challenge(challenge),
            versions: VersionRange { min, max },
            number,
            addr: addrs.0,
            maybe_addr: addrs.1,
            name: maybe.0,
            session: maybe.1,
            port: maybe.2,
            packet,
            updates,
        },
    )
}

impl Parts {
    /// Returns a body of every kind except Sync (see `fuzz_sync`), including all Notice and Relay
    /// variants.
    fn bodies(&self) -> Vec<Body<'_>> {
        let Self { nonce, challenge, versions, number, addr, .. } = self.clone();
        let session = self.session.unwrap_or(Session::from_u64(1));
        let token = Token(nonce.0);
        let (code, maybe_addr) = (number.to_be_bytes()[0], self.maybe_addr);
        let (name, endpoints) = (self.sender.name.clone(), self.sender.endpoints);
        let wanted_name = self.name.clone();
        let cookie = StretchedCookie::from_bytes(
            [challenge.0, challenge.0].concat().try_into().expect("32 bytes"),
        );
        let (request, report) =
            (RequestId(nonce.0), KeyReport { keys: vec![KeyId(number); 9], saved: true });
        let mut bodies = vec![
            Body::Hello(Hello { versions, nonce, to: addr, wanted_name, sent_at: nonce.0 }),
            Body::HelloAck(HelloAck {
                nonce,
                versions,
                observed: addr,
                challenge,
                known_session: self.session,
                sibling_port: self.port,
            }),
            Body::Proof(Proof { nonce, challenge, versions, to: addr }),
            Body::Welcome(Welcome { nonce, is_ready: true, rejection: None }),
            Body::Refused(RefusalBody {
                step: RefusedStep::Dial(nonce),
                code,
                versions,
                holder: maybe_addr,
            }),
            Body::Updates(write_updates(&self.updates).into()),
            Body::Echo(token.into()),
            Body::EchoReply(EchoReply { token }),
            Body::Leaving(Leaving {
                last: LastPublished { message: number.into(), record: 1 },
                silent: None,
            }),
            Body::LeavingAck(LeavingAck::Fetching),
            Body::Lifeline,
            Body::Keys(KeysBody::Change { request, order: KeyOrder::Report }),
            Body::Keys(KeysBody::Change { request, order: KeyOrder::Accept(cookie.clone()) }),
            Body::Keys(KeysBody::Change { request, order: KeyOrder::Seal(cookie) }),
            Body::Keys(KeysBody::Change { request, order: KeyOrder::Revoke(KeyId(number)) }),
            Body::Keys(KeysBody::Report { request, report }),
            Body::Introduce(Introduction { name, endpoints }),
            Body::Notice(Notice::Superseded { session }),
            Body::Notice(Notice::Conflict { session, holder: Endpoints::one(addr) }),
            Body::Notice(Notice::Claimed { claimant: addr }),
            Body::Transfer(self.items()),
        ];
        bodies.extend(super::golden_lease::bodies().into_iter().map(|(_, body)| body));
        let id = ShortId::new(NameHash::of(&self.sender.name), session);
        bodies.push(Body::Hint(Hint { member: id, finding: Finding::Lossy }));
        for message in self.detector_messages() {
            bodies.push(Body::Relay(Relay::To(id, message.clone())));
            bodies.push(Body::Relay(Relay::From(id, message.clone())));
            bodies.push(message.into());
        }
        bodies
    }

    fn detector_messages(&self) -> [DetectorMessage; 3] {
        let token = ProbeToken(self.number.to_be_bytes());
        let packet = &self.packet[..self.packet.len().min(MAX_SWIM_PACKET)];
        [
            DetectorMessage::Swim(packet.into()),
            DetectorMessage::Probe(Probe { token, to_exceed: self.port }),
            DetectorMessage::ProbeAck(ProbeAck { token, incarnation: self.sender.incarnation }),
        ]
    }

    /// Returns one item of each kind.
    fn items(&self) -> Vec<Item> {
        let name = self.sender.name.clone();
        let origin = Origin { hash: NameHash::of(&name), session: Session::from_u64(self.nonce.0) };
        let number = u64::from(self.number) + 1;
        let record = ContentId::record(origin, number);
        let mut items = Item::broadcast_of(ContentId::message(origin, number), &self.packet);
        items.truncate(1);
        items.extend(Fragment::all(record, &self.packet).skip(2).map(Item::Requested));
        items.push(Item::Request(Request {
            id: ContentId::delta(origin, number),
            received: FragmentSet(self.nonce.0.to_be_bytes().into()),
            limit: self.versions.max,
        }));
        items.push(Item::Ack(number));
        items.push(Item::Offer(record));
        items.push(Item::Checkpoint(Checkpoint { name, session: origin.session, number }));
        items
    }
}

fn written(sender: &Sender, body: &Body<'_>) -> Vec<u8> {
    let mut bytes = crate::wire::envelope::start();
    body.append_to(sender, &mut bytes);
    bytes.split_off(HEADER_LEN)
}

/// Tries to parse `bytes` as each kind of datagram. If parsing succeeds, checks that the result
/// round-trips and that its encoding is no longer than `bytes`.
pub(super) fn parse_as_each_kind(bytes: &[u8]) {
    for kind in (0..=u8::MAX).filter_map(Kind::from_u8) {
        if kind.is_anonymous() {
            _ = crate::wire::parse_anonymous(kind, bytes);
            continue;
        }
        let Ok(parsed) = parse(kind, bytes) else { continue };
        let again = written(&parsed.sender, &parsed.body);
        assert!(again.len() <= bytes.len(), "{kind:?}");
        let twice = parse(kind, &again).expect("we wrote it");
        assert_eq!((twice.sender, twice.body), (parsed.sender, parsed.body));
    }
    if let Ok(updates) = parse_updates(bytes) {
        assert!(updates.len() * MIN_UPDATE_LEN <= bytes.len());
    }
}

#[derive(Clone, Debug)]
pub(crate) enum Mutation {
    Flip(Index, u8),
    Cut(Index),
    Insert(Index, Vec<u8>),
    Repeat(Index, Index),
}

pub(crate) fn mutation() -> impl Strategy<Value = Mutation> {
    let at = any::<Index>;
    prop_oneof![
        (at(), any::<u8>()).prop_map(|(at, mask)| Mutation::Flip(at, mask)),
        at().prop_map(Mutation::Cut),
        (at(), vec(any::<u8>(), 0..9)).prop_map(|(at, bytes)| Mutation::Insert(at, bytes)),
        (at(), at()).prop_map(|(from, to)| Mutation::Repeat(from, to)),
    ]
}

impl Mutation {
    pub(crate) fn apply(self, bytes: &mut Vec<u8>) {
        let offset_of = |at: Index| at.index(bytes.len() + 1);
        match self {
            Self::Flip(at, mask) if !bytes.is_empty() => {
                let at = at.index(bytes.len());
                bytes[at] ^= mask;
            }
            Self::Flip(..) => {}
            Self::Cut(at) => bytes.truncate(offset_of(at)),
            Self::Insert(at, new) => {
                let at = offset_of(at);
                bytes.splice(at..at, new);
            }
            Self::Repeat(from, to) => {
                let (from, to) = (offset_of(from), offset_of(to));
                let part = bytes[from.min(to)..from.max(to)].to_vec();
                bytes.extend(part);
            }
        }
        bytes.truncate(MAX_BODY);
    }
}

proptest! {
    #[test]
    fn bodies_round_trip(parts in parts()) {
        for body in parts.bodies() {
            let bytes = written(&parts.sender, &body);
            let parsed = parse(body.kind(), &bytes).expect("we wrote it");
            assert_eq!((&parsed.sender, &parsed.body), (&parts.sender, &body));
        }
    }

    /// bincode is no longer maintained, so check that wincode could replace it without changing the
    /// wire format.
    #[test]
    fn wincode_reads_and_writes_the_same_bytes(update in an_update(ANY_NAME), parts in parts()) {
        let varint = wincode::config::Configuration::default().with_varint_encoding();
        let v6 = SocketAddrV6::new(parts.challenge.0.into(), 4747, 0, 0);
        let v4 = update.endpoints.v4.unwrap_or(SocketAddrV4::new(parts.number.into(), 4747));
        let endpoints = Endpoints { v4: Some(v4), v6: Some(v6), ..Endpoints::default() };
        let update = Update { endpoints, ..update };
        let session = update.session.to_u64().to_be_bytes();
        let name = update.name.as_str().to_owned();
        let flags = (update.flags.bits(), update.flags.max_freeze.steps());
        let front = (name, (3_u8, v4, v6), session, update.incarnation, flags);
        if let Some(cause) = update.cause() {
            let millis = u32::try_from(cause.silence.as_millis()).expect("the silence fits in a u32");
            let reporter = cause.reported_by.as_ref().map(|name| name.as_str().to_owned());
            same_in_wincode(varint, &update, &(front, 2_u32, cause.reason as u8, millis, reporter));
        } else {
            let state: u32 = match update.status().state {
                MemberState::Alive => 0,
                MemberState::Suspect => 1,
                MemberState::Down => 3,
                MemberState::Left => 4,
            };
            match update.last_published() {
                Some(last) => {
                    same_in_wincode(varint, &update, &(front, state, last.message, last.record));
                }
                None => same_in_wincode(varint, &update, &(front, state)),
            }
        }

        let token = parts.number.to_be_bytes();
        let probe = Probe { token: ProbeToken(token), to_exceed: parts.port };
        let id = parts.nonce.0.to_be_bytes();
        let relay = Relay::From(ShortId::from_bytes(id), DetectorMessage::Probe(probe));
        same_in_wincode(varint, &relay, &(1_u32, id, 1_u32, token, parts.port));

        let Parts { nonce, challenge, versions: VersionRange { min, max }, .. } = parts;
        let code = parts.number.to_be_bytes()[0];
        let (to, addr) = (parts.addr, parts.maybe_addr);
        let (versions, wanted_name) = (parts.versions, parts.name.clone());
        let text = parts.name.map(|name| name.as_str().to_owned());
        let hello = Hello { versions, nonce, to, wanted_name, sent_at: nonce.0 };
        same_in_wincode(varint, &hello, &(min, max, nonce.0, to, text, nonce.0));
        let step = RefusedStep::HelloAck(challenge);
        let refusal = RefusalBody { step, code, versions, holder: addr };
        same_in_wincode(varint, &refusal, &(1_u32, challenge.0, code, min, max, addr));
    }

    #[test]
    fn random_bytes_do_not_panic(bytes in vec(any::<u8>(), 0..MAX_BODY)) {
        parse_as_each_kind(&bytes);
    }

    #[test]
    fn damaged_bodies_do_not_panic(
        parts in parts(),
        mutations in vec(mutation(), 1..6),
    ) {
        for body in parts.bodies() {
            let mut bytes = written(&parts.sender, &body);
            mutations.iter().cloned().for_each(|mutation| mutation.apply(&mut bytes));
            parse_as_each_kind(&bytes);
        }
    }

    #[test]
    fn padding_has_requested_length_and_is_skipped(parts in parts(), total in 448_usize..1_232) {
        let mut datagram = crate::wire::envelope::start();
        Body::Leaving(Leaving::default()).append_to(&parts.sender, &mut datagram);
        pad_to(total, &mut datagram);
        assert_eq!(datagram.len(), total - 16);
        let parsed = parse(Kind::Leaving, &datagram[HEADER_LEN..]).expect("we wrote it");
        assert_eq!((parsed.sender, parsed.unknown_sections), (parts.sender, 0));
    }
}

/// Asserts that wincode encodes `fields` to the same bytes as our encoding of `value`, and decodes
/// those bytes back to `fields`.
fn same_in_wincode<C, F>(config: C, value: &impl Encode, fields: &F)
where
    C: wincode::config::Config + Copy,
    F: PartialEq + std::fmt::Debug,
    F: wincode::SchemaWrite<C, Src = F>,
    F: for<'de> wincode::SchemaRead<'de, C, Dst = F>,
{
    let mut bytes = Vec::new();
    encode(value, &mut bytes);
    let read: F = wincode::config::deserialize_exact(&bytes, config).expect("our bytes");
    assert_eq!(read, *fields);
    assert_eq!(wincode::config::serialize(fields, config).expect("fields"), bytes);
}

#[test]
fn relayed_packet_must_fit_after_forwarding() {
    let id = ShortId::from_bytes([1; 8]);
    for (len, is_valid) in [(MAX_SWIM_PACKET, true), (MAX_SWIM_PACKET + 1, false)] {
        let message = DetectorMessage::Swim(vec![0; len].into());
        for relay in [Relay::To(id, message.clone()), Relay::From(id, message)] {
            let bytes = written(&super::golden::sender(), &Body::Relay(relay));
            assert_eq!(parse(Kind::Relay, &bytes).is_ok(), is_valid, "{len} bytes");
        }
    }
}

/// The decoder must not allocate based on an unchecked length prefix. If it did, the largest
/// lengths here would abort the process.
#[test]
fn length_beyond_the_data_is_malformed() {
    for len in [1_233, 1 << 32, 1 << 40, 1 << 62, u64::MAX] {
        let mut name = vec![253];
        name.extend(len.to_le_bytes());
        name.extend([b'a'; 64]);
        assert!(decode_all::<NodeName>(&name).is_err(), "{len}");
        let mut body = vec![1, 0, u8::try_from(name.len()).expect("short")];
        body.extend(&name);
        assert!(parse(Kind::Leaving, &body).is_err(), "{len}");
        assert!(parse_updates(&[&[0xff, 0xff][..], &name].concat()).is_err(), "{len}");
        // `Relay::To`, a short id and `DetectorMessage::Swim`, followed by the oversized length.
        let relay = [&[0][..], &[1; 8], &[0], &name].concat();
        assert!(decode_all::<Relay>(&relay).is_err(), "{len}");
    }
}
