//! Golden vectors: one datagram of each kind. Changing `golden.txt` breaks compatibility with other
//! versions: see protocol.md, "Versions".
//!
//! Offsets are hard-coded, so that they can't change along with the code under test.

use std::net::SocketAddr;

use crate::types::{Flags, MaxFreeze, NameHash, ShortId};
use crate::wire::envelope::{self, Header, Opened, Sequence};
use crate::wire::{
    Body, Challenge, Echo, EchoReply, Finding, Hello, HelloAck, Hint, Introduction, KeyOrder,
    KeysBody, Kind, LastPublished, Leaving, LeavingAck, Nonce, Notice, Proof, ReceiverStatus,
    Redial, RefusalBody, RefusedStep, Sender, Token, Welcome, pad_to, parse, parse_anonymous,
};
use crate::{
    ClusterName, Cookie, Endpoints, KeyReport, KeyRing, NodeName, RequestId, Session,
    StretchedCookie, VersionRange,
};

const FIXTURE: &str = include_str!("golden.txt");

/// Returns the paragraph of a fixture that starts with `[name]`.
fn paragraph<'a>(fixture: &'a str, name: &str) -> Option<&'a str> {
    let (_, rest) = fixture.split_once(&format!("[{name}]\n"))?;
    Some(rest.split_once("\n\n").map_or(rest, |(paragraph, _)| paragraph).trim_end())
}

/// Asserts that the fixture's paragraph `name` equals `found`. On failure, prints the new
/// paragraph.
pub(crate) fn check(fixture: &str, name: &str, found: &str) {
    let expected = paragraph(fixture, name);
    assert!(expected == Some(found), "expected {expected:?}, found\n[{name}]\n{found}\n");
}

pub(crate) fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

/// Formats a datagram: one line for the header, one for each section as it is before encryption,
/// and one for the tag.
fn lines(datagram: &[u8], mut rest: &[u8]) -> String {
    let (front, tag) = datagram.split_at(datagram.len() - 16);
    let header = [(0, 1), (1, 2), (2, 6), (6, 14), (14, 22), (22, 30)];
    let mut lines = vec![header.map(|(from, to)| hex(&front[from..to])).join(" ")];
    while let [kind, high, low, behind @ ..] = rest {
        let (payload, next) = behind.split_at(usize::from(u16::from_be_bytes([*high, *low])));
        let zeros = payload.len() > 32 && payload.iter().all(|&byte| byte == 0);
        let payload = if zeros { format!("00 x {}", payload.len()) } else { hex(payload) };
        lines.push(format!("{kind:02x} {high:02x}{low:02x} {payload}").trim_end().to_owned());
        rest = next;
    }
    lines.push(hex(tag));
    lines.join("\n")
}

pub(crate) fn ring() -> KeyRing {
    let cookie = Cookie::new(&"5a".repeat(32)).expect("valid");
    KeyRing::new(&StretchedCookie::stretch(&cookie), &ClusterName::default())
}

pub(crate) fn addr(text: &str) -> SocketAddr {
    text.parse().expect("an address")
}

pub(crate) fn name(text: &str) -> NodeName {
    NodeName::parse(text).expect("valid")
}

pub(super) fn sender() -> Sender {
    let endpoints = Endpoints::one(addr("10.0.0.7:4747"));
    Sender { name: name("n1@host"), endpoints, incarnation: 0, flags: Flags::default() }
}

/// Returns a sender with both address families and multi-byte varints.
fn large_sender() -> Sender {
    let mut endpoints = Endpoints::one(addr("10.0.0.7:250"));
    endpoints.set(addr("[2001:db8::7]:4747"));
    let flags = Flags { has_record: true, accepts_lifelines: true, ..Flags::default() };
    Sender { name: name("n1@host.example.com"), endpoints, incarnation: 251, flags }
}

fn seal(sender: &Sender, receiver: Session, body: &Body<'_>) -> Vec<u8> {
    seal_with(&ring(), sender, receiver, body)
}

fn seal_with(ring: &KeyRing, sender: &Sender, receiver: Session, body: &Body<'_>) -> Vec<u8> {
    let header = Header {
        version: 2,
        kind: body.kind() as u8,
        sender: Session::from_u64(0x0102_0304_0506_0708),
        receiver,
        sequence: Sequence(0x0a0b),
    };
    let mut datagram = envelope::start();
    body.append_to(sender, &mut datagram);
    if matches!(body.kind(), Kind::Hello | Kind::Proof) {
        pad_to(448, &mut datagram);
    }
    envelope::seal(ring.primary(), &header, &mut datagram);
    datagram
}

/// Checks that `body` encodes to the named fixture and round-trips.
fn check_body(name: &str, sender: &Sender, body: &Body<'_>) {
    check_body_in(FIXTURE, name, sender, body);
}

pub(super) fn check_body_in(fixture: &str, name: &str, sender: &Sender, body: &Body<'_>) {
    let receiver = match body {
        Body::Hello(_) | Body::Redial(_) => Session::from_u64(0),
        _ => RECEIVER,
    };
    let datagram = seal(sender, receiver, body);
    let mut plain = Vec::new();
    let opened = envelope::open(&ring(), &datagram, &mut plain).expect("authentic");
    let Opened { header, body: bytes, .. } = opened;
    check(fixture, name, &lines(&datagram, bytes));
    let kind = Kind::from_u8(header.kind).expect("a kind");
    assert_eq!((kind, header.receiver), (body.kind(), receiver));
    if kind.is_anonymous() {
        return assert_eq!(&parse_anonymous(kind, bytes).expect("well formed"), body);
    }
    let parsed = parse(kind, bytes).expect("well formed");
    assert_eq!((&parsed.sender, &parsed.body), (sender, body));
    assert_eq!(parsed.unknown_sections, 0);
}

const VERSIONS: VersionRange = VersionRange { min: 2, max: 2 };
const RECEIVER: Session = Session::from_u64(0x1112_1314_1516_1718);
const NONCE: Nonce = Nonce(0x2122_2324_2526_2728);
/// 2027-01-01 in Unix milliseconds.
const SENT_AT: u64 = 1_798_761_600_000;
const CHALLENGE: Challenge = Challenge([0x33; 16]);

#[test]
fn hello() {
    let to = addr("10.0.0.9:4747");
    let plain = Hello { versions: VERSIONS, nonce: NONCE, to, wanted_name: None, sent_at: SENT_AT };
    check_body("hello", &sender(), &Body::Hello(plain.clone()));
    let to = addr("[2001:db8::9]:4747");
    let wanted_name = Some(name("n2@host"));
    check_body("hello, full", &large_sender(), &Body::Hello(Hello { to, wanted_name, ..plain }));
}

#[test]
fn hello_ack() {
    let plain = HelloAck {
        nonce: NONCE,
        versions: VERSIONS,
        observed: addr("10.0.0.7:4747"),
        challenge: CHALLENGE,
        known_session: None,
        sibling_port: None,
    };
    check_body("hello ack", &sender(), &Body::HelloAck(plain.clone()));
    let (known_session, sibling_port) =
        (Some(Session::from_u64(0x5152_5354_5556_5758)), Some(4748));
    check_body(
        "hello ack, full",
        &sender(),
        &Body::HelloAck(HelloAck { known_session, sibling_port, ..plain }),
    );
}

#[test]
fn proof_and_welcome() {
    let proof =
        Proof { nonce: NONCE, challenge: CHALLENGE, versions: VERSIONS, to: addr("10.0.0.9:4747") };
    check_body("proof", &sender(), &Body::Proof(proof));
    check_body(
        "welcome",
        &sender(),
        &Body::Welcome(Welcome { nonce: NONCE, is_ready: true, rejection: None }),
    );
}

#[test]
fn refused() {
    let body = RefusalBody {
        step: RefusedStep::Dial(NONCE),
        code: 3,
        versions: VersionRange { min: 2, max: 3 },
        holder: Some(addr("10.0.0.8:4747")),
    };
    check_body("refused", &sender(), &Body::Refused(body));
    let step = RefusedStep::HelloAck(CHALLENGE);
    let body = RefusalBody { step, code: 1, versions: VERSIONS, holder: None };
    check_body("refused by the caller", &sender(), &Body::Refused(body));
}

#[test]
fn refusal_codes() {
    let codes = [
        RefusalBody::VERSION,
        RefusalBody::NAME_CONFLICT,
        RefusalBody::SESSION_TOO_FAR,
        RefusalBody::FULL,
        RefusalBody::REVOKED_KEY,
    ];
    check(FIXTURE, "refusal codes", &hex(&codes));
}

#[test]
fn further_addresses() {
    let welcome = Body::Welcome(Welcome { nonce: NONCE, is_ready: true, rejection: None });
    for (name, mut sender) in
        [("further addresses", sender()), ("further addresses, both families", large_sender())]
    {
        sender.endpoints.add(addr("192.168.0.7:4747"));
        sender.endpoints.add(addr("172.16.0.7:4747"));
        check_body(name, &sender, &welcome);
    }
}

#[test]
fn sender_flags() {
    let has_record = Flags { has_record: true, ..Flags::default() };
    let listens = Flags { accepts_lifelines: true, ..Flags::default() };
    let established = Flags { is_established: true, ..Flags::default() };
    let max_freeze = MaxFreeze::new(std::time::Duration::from_secs(60));
    for (name, flags) in [
        ("flags: has record", has_record),
        ("flags: accepts lifelines", listens),
        ("flags: established", established),
        ("flags: max_freeze of 60 s", Flags { max_freeze, ..listens }),
    ] {
        check_body(name, &Sender { flags, ..sender() }, &Body::Lifeline);
    }
    assert_eq!(
        Flags::from_bits(0x71, MaxFreeze::default()),
        has_record,
        "unknown flags are ignored"
    );
}

#[test]
fn echo_and_its_reply() {
    for (name, receiver) in [
        ("echo", ReceiverStatus::Unaccused),
        ("echo to a suspect", ReceiverStatus::Accused(2)),
        ("echo to a member that has left", ReceiverStatus::Left),
    ] {
        let echo = Echo { token: Token(250), to: Some(addr("10.0.0.7:4747")), receiver };
        check_body(name, &sender(), &Body::Echo(echo));
    }
    check_body("echo reply", &sender(), &Body::EchoReply(EchoReply { token: Token(250) }));
}

#[test]
fn leaving_and_its_acknowledgement() {
    let last = LastPublished { message: 300, record: 7 };
    let silent = Some(NameHash::of(&name("n2@host")));
    check_body("leaving", &sender(), &Body::Leaving(Leaving { last, silent }));
    check_body("leaving ack", &sender(), &Body::LeavingAck(LeavingAck::Complete));
    check_body("leaving ack: fetching", &sender(), &Body::LeavingAck(LeavingAck::Fetching));
    check_body(
        "leaving ack: also leaving",
        &sender(),
        &Body::LeavingAck(LeavingAck::AlsoLeaving(last)),
    );
    check_body("lifeline", &sender(), &Body::Lifeline);
}

#[test]
fn redial_and_its_acknowledgement() {
    let redial = Redial { nonce: NONCE, sent_at: SENT_AT.to_be_bytes() };
    check_body("redial", &sender(), &Body::Redial(redial));
    check_body("redial ack", &sender(), &Body::RedialAck(NONCE));
}

#[test]
fn hints() {
    let member = ShortId::new(NameHash::of(&name("n2@host")), Session::from_u64(0x5152_5354));
    for (name, finding) in [
        ("hint: fine", Finding::Fine),
        ("hint: lossy", Finding::Lossy),
        ("hint: unreachable", Finding::Unreachable),
    ] {
        check_body(name, &sender(), &Body::Hint(Hint { member, finding }));
    }
}

#[test]
fn introduce() {
    let endpoints = Endpoints::one(addr("10.0.0.9:4747"));
    let introduction = Introduction { name: name("n2@host"), endpoints };
    check_body("introduce", &sender(), &Body::Introduce(introduction));
}

#[test]
fn notices() {
    let session = Session::from_u64(0x5152_5354_5556_5758);
    let (holder, claimant) = (addr("10.0.0.8:4747"), addr("[2001:db8::8]:4747"));
    check_body("notice: superseded", &sender(), &Body::Notice(Notice::Superseded { session }));
    let holder = Endpoints::one(holder);
    check_body("notice: conflict", &sender(), &Body::Notice(Notice::Conflict { session, holder }));
    check_body("notice: claimed", &sender(), &Body::Notice(Notice::Claimed { claimant }));
}

#[test]
fn key_derivation_is_stable() {
    let ids = ["malla_secret", &"5a".repeat(32)].map(|cookie| {
        let stretched = StretchedCookie::stretch(&Cookie::new(cookie).expect("valid"));
        let ring = KeyRing::new(&stretched, &ClusterName::default());
        format!("{:08x} {}", ring.primary().id.0, hex(&ring.primary().tag(b"")))
    });
    check(FIXTURE, "key id and tag of nothing", &ids.join("\n"));
}

/// Pins down how the password is turned into bytes, using one that has leading and trailing
/// whitespace, an uppercase letter and a two-byte character.
#[test]
fn both_keys_derive_from_cluster_name_and_password_bytes() {
    let cookie = StretchedCookie::stretch(&Cookie::new(" Contrase\u{f1}a\n").expect("valid"));
    let ring = KeyRing::new(&cookie, &ClusterName::parse("prod-eu").expect("valid"));
    let key = ring.primary();
    check(FIXTURE, "key of a named cluster", &format!("{:08x} {}", key.id.0, hex(&key.tag(b""))));
    let leaving = seal_with(&ring, &sender(), RECEIVER, &Body::Leaving(Leaving::default()));
    check(FIXTURE, "encrypted leaving in a named cluster", &hex(&leaving));
}

#[test]
fn keys() {
    let request = RequestId(300);
    let cookie = StretchedCookie::from_bytes([0x5b; 32]);
    for (name, order) in [
        ("keys: report yours", KeyOrder::Report),
        ("keys: accept", KeyOrder::Accept(cookie.clone())),
        ("keys: seal", KeyOrder::Seal(cookie.clone())),
        ("keys: only", KeyOrder::Only(cookie)),
        ("keys: revoke", KeyOrder::Revoke(ring().id())),
    ] {
        check_body(name, &sender(), &Body::Keys(KeysBody::Change { request, order }));
    }
    let report = KeyReport { keys: vec![ring().id()], saved: true };
    check_body("keys: report", &sender(), &Body::Keys(KeysBody::Report { request, report }));
}

/// The Leaving needs one block of the key stream, and the Hello seven.
#[test]
fn encryption_is_stable() {
    let leaving = seal(&sender(), RECEIVER, &Body::Leaving(Leaving::default()));
    check(FIXTURE, "encrypted leaving", &hex(&leaving));
    let to = addr("10.0.0.9:4747");
    let hello = Hello { versions: VERSIONS, nonce: NONCE, to, wanted_name: None, sent_at: SENT_AT };
    check(FIXTURE, "encrypted hello", &hex(&seal(&sender(), Session::NONE, &Body::Hello(hello))));
}

#[test]
fn unknown_section_is_skipped() {
    let mut datagram = envelope::start();
    Body::Leaving(Leaving::default()).append_to(&sender(), &mut datagram);
    datagram.extend_from_slice(&[200, 0, 2, 0xff, 0xff]);
    let parsed = parse(Kind::Leaving, &datagram[30..]).expect("well formed");
    assert_eq!((parsed.body, parsed.unknown_sections), (Body::Leaving(Leaving::default()), 1));
}

#[test]
fn hello_ack_is_shorter_than_hello() {
    let longest = name(&format!("n@{}", "h".repeat(253)));
    let mut endpoints = Endpoints::one(addr("10.0.0.7:4747"));
    endpoints.set(addr("[2001:db8::7]:4747"));
    let flags = Flags { max_freeze: MaxFreeze::from_steps(u16::MAX), ..Flags::default() };
    let sender = Sender { name: longest.clone(), endpoints, incarnation: u16::MAX, flags };
    let ack = HelloAck {
        nonce: Nonce(u64::MAX),
        versions: VersionRange { min: 255, max: 255 },
        observed: addr("[2001:db8::9]:4747"),
        challenge: CHALLENGE,
        known_session: Some(Session::from_u64(u64::MAX)),
        sibling_port: Some(u16::MAX),
    };
    let receiver = Session::from_u64(1);
    let largest = seal(&sender, receiver, &Body::HelloAck(ack));
    assert_eq!(largest.len(), 404);

    let to = addr("10.0.0.9:4747");
    let small = Hello { versions: VERSIONS, nonce: NONCE, to, wanted_name: None, sent_at: SENT_AT };
    assert_eq!(seal(&self::sender(), receiver, &Body::Hello(small.clone())).len(), 448);
    let long = Hello { wanted_name: Some(longest), ..small };
    assert!(seal(&sender, receiver, &Body::Hello(long)).len() <= envelope::MAX_DATAGRAM);
}
