//! The checks of protocol.md, "Receiving". Each datagram is authentic, and has at most one defect.

use std::net::SocketAddr;

use super::harness::Forgery;
use super::network::setup::{START, addr, millis, name, secs, session};
use super::network::{Datagram, Network};
use crate::types::Status;
use crate::wire::tests::golden::ring;
use crate::wire::{
    Body, Challenge, Hello, Kind, Nonce, Notice, Proof, Redial, Token, Update, write_updates,
};
use crate::{
    Command, Cookie, Endpoints, Input, MemberState, Rejection, Session, StretchedCookie,
    VersionRange,
};

/// The number of a node that is no member.
const STRANGER: u8 = 9;

const VERSIONS: VersionRange = VersionRange { min: 2, max: 2 };

/// What node 1 did with a datagram.
struct Reaction {
    rejection: Option<Rejection>,
    sent: Vec<Datagram>,
}

/// Sends node 1 a datagram in the name of node `by`, after `change` has edited it.
fn send(net: &mut Network, by: u8, body: &Body<'_>, change: impl FnOnce(&mut Forgery)) -> Reaction {
    let mut forgery = net.forgery(by, 1, body.kind());
    change(&mut forgery);
    deliver(net, forgery.from, &forgery.seal(body))
}

fn deliver(net: &mut Network, from: SocketAddr, bytes: &[u8]) -> Reaction {
    let before = net.node(1).counters().clone();
    let seen = net.sent.len();
    net.input(1, Input::Datagram { from, bytes });
    let mut rejections = net.node(1).counters().rejections();
    let raised = rejections.find(|(reason, count)| *count > before.rejected(*reason));
    Reaction { rejection: raised.map(|(reason, _)| reason), sent: net.sent[seen..].to_vec() }
}

fn pair() -> Network {
    let mut net = Network::default();
    net.form_cluster(2);
    net
}

/// Returns a network whose node 1 has revoked the key that forgeries are sealed with.
fn with_revoked_key() -> Network {
    let mut net = pair();
    let cookie = Cookie::new(&"0d".repeat(32)).expect("the cookie is valid");
    net.command(1, Command::SetKeys(ring().replaced(&StretchedCookie::stretch(&cookie))));
    net.node_mut(1).components.security.keys.revoke(ring().id());
    net
}

fn echo() -> Body<'static> {
    Body::Echo(Token(7).into())
}

fn hello() -> Body<'static> {
    let nonce = Nonce(7);
    Body::Hello(Hello { versions: VERSIONS, nonce, to: addr(1), wanted_name: None, sent_at: START })
}

fn redial() -> Body<'static> {
    Body::Redial(Redial { nonce: Nonce(7), sent_at: START.to_be_bytes() })
}

/// Returns why node 1 rejects the header of a `kind` datagram, whatever its body.
fn header_rejection(net: &mut Network, kind: Kind, change: fn(&mut Forgery)) -> Option<Rejection> {
    let mut forgery = net.forgery(2, 1, kind);
    change(&mut forgery);
    let reaction = deliver(net, forgery.from, &forgery.seal_sections(&[]));
    assert!(reaction.sent.is_empty(), "{kind:?} was answered");
    reaction.rejection.filter(|reason| *reason != Rejection::Malformed)
}

#[test]
fn each_header_field_is_checked_for_each_kind() {
    use Kind::{Hello, HelloAck, Proof, Redial, Refused, Welcome};
    use Rejection::{NotForUs, WrongVersion};
    /// A defect, the reason for rejecting it, and the kinds that may have it.
    type Defect = (fn(&mut Forgery), Rejection, &'static [Kind]);
    const HANDSHAKE: &[Kind] = &[Hello, HelloAck, Proof, Welcome, Refused];
    let defects: [Defect; 5] = [
        (|forgery| forgery.header.receiver = session(STRANGER), NotForUs, &[]),
        (|forgery| forgery.header.receiver = Session::NONE, NotForUs, &[Hello, Redial]),
        (|forgery| forgery.header.sender = session(1), NotForUs, &[Hello, HelloAck, Redial]),
        (|forgery| forgery.header.version = 1, WrongVersion, HANDSHAKE),
        (|forgery| forgery.header.version = 3, WrongVersion, HANDSHAKE),
    ];
    let net = &mut pair();
    for kind in (0..=u8::MAX).filter_map(Kind::decode) {
        assert_eq!(header_rejection(net, kind, |_| {}), None, "{kind:?}");
        for (number, (defect, reason, exempt)) in defects.into_iter().enumerate() {
            let expected = if exempt.contains(&kind) { None } else { Some(reason) };
            assert_eq!(header_rejection(net, kind, defect), expected, "{kind:?}, defect {number}");
        }
    }
}

#[test]
fn short_handshakes_and_unusable_addresses_are_malformed() {
    let challenge = Challenge([0; 16]);
    let proof = Body::Proof(Proof { nonce: Nonce(7), challenge, versions: VERSIONS, to: addr(1) });
    let defects: [(_, fn(&mut Forgery)); 5] = [
        (hello(), |forgery| forgery.padded_len = 447),
        (proof, |forgery| forgery.padded_len = 447),
        (echo(), |forgery| forgery.from.set_port(0)),
        (redial(), |forgery| forgery.from.set_port(0)),
        (echo(), |forgery| forgery.sender.endpoints.set(([224, 0, 0, 1], 4747).into())),
    ];
    for (body, defect) in defects {
        let net = &mut pair();
        let reaction = send(net, 2, &body, defect);
        assert_eq!(reaction.rejection, Some(Rejection::Malformed), "{body:?}");
        assert!(reaction.sent.is_empty(), "{body:?}");
        assert_eq!(send(net, 2, &body, |_| {}).rejection, None, "{body:?}");
    }
}

#[test]
fn unknown_kinds_and_unknown_sections_are_counted() {
    let net = &mut Network::default();
    net.start(1);
    send(net, 2, &echo(), |forgery| forgery.header.kind = 200);
    for _ in 0..2 {
        let forgery = net.forgery(2, 1, Kind::Echo);
        let mut sections = vec![200, 0, 0];
        echo().append_to(&forgery.sender, &mut sections);
        assert_eq!(deliver(net, forgery.from, &forgery.seal_sections(&sections)).sent.len(), 1);
    }
    let counts = ["unknown_kinds", "unknown_sections"].map(|name| net.counter(name));
    assert_eq!(counts, [1, 2]);
}

/// Anybody who has captured one of these datagrams can send it again from a victim's address.
#[test]
fn stranger_gets_one_answer_for_each_datagram_and_twenty_in_a_burst() {
    let earlier_process = Session::new(START - 1, 1);
    for (mut net, body, receiver, answer) in [
        (pair(), hello(), Session::NONE, Kind::HelloAck),
        (pair(), redial(), Session::NONE, Kind::RedialAck),
        (pair(), echo(), earlier_process, Kind::Redial),
        (with_revoked_key(), hello(), Session::NONE, Kind::Refused),
        (with_revoked_key(), redial(), Session::NONE, Kind::RedialAck),
    ] {
        let mut answers = 0;
        for _ in 0..30 {
            let mut forgery = net.forgery(STRANGER, 1, body.kind());
            forgery.header.receiver = receiver;
            let bytes = forgery.seal(&body);
            for sent in deliver(&mut net, addr(STRANGER), &bytes).sent {
                assert!(sent.is(answer) && sent.bytes.len() <= bytes.len(), "{answer:?}: {sent:?}");
                answers += 1;
            }
            assert!(deliver(&mut net, addr(77), &bytes).sent.is_empty(), "a replay got {answer:?}");
        }
        assert_eq!(answers, 20, "{answer:?}");
    }
}

#[test]
fn own_redial_is_not_answered() {
    assert!(send(&mut pair(), 1, &redial(), |_| {}).sent.is_empty());
}

#[test]
fn revoked_key_gets_no_answer_that_a_valid_key_would_not_get() {
    let net = &mut with_revoked_key();
    assert!(send(net, STRANGER, &echo(), |_| {}).sent.is_empty());
    assert!(send(net, STRANGER, &hello(), |forgery| forgery.padded_len = 447).sent.is_empty());
    assert_eq!(send(net, STRANGER, &hello(), |_| {}).sent.len(), 1);
}

/// Sends a datagram to an earlier process of node 1, and returns the addresses that node 1 redials.
fn redialled(net: &mut Network, by: u8, change: fn(&mut Forgery)) -> Vec<SocketAddr> {
    let reaction = send(net, by, &echo(), |forgery| {
        forgery.header.receiver = Session::new(START - 1, 1);
        forgery.from = SocketAddr::new(addr(by).ip(), 50_000);
        change(forgery);
    });
    reaction.sent.iter().map(|datagram| datagram.to).collect()
}

#[test]
fn unknown_peer_of_an_earlier_process_is_redialled_from_a_second_after_the_start() {
    let net = &mut Network::default();
    net.run_for(secs(5));
    net.start(1);
    net.start(2);
    net.connect(2, 1);
    net.run_for(millis(999));
    assert_eq!(redialled(net, STRANGER, |_| {}), []);
    net.run_for(millis(1));
    assert_eq!(redialled(net, STRANGER, |_| {}), [addr(STRANGER)], "the advertised port");
    assert_eq!(redialled(net, STRANGER, |forgery| forgery.from = addr(77)), [addr(77)], "a NAT");
    assert_eq!(redialled(net, STRANGER, |forgery| forgery.from = ([224, 0, 0, 1], 1).into()), []);
    assert_eq!(redialled(net, STRANGER, |forgery| forgery.sender.name = name(1)), []);
    assert_eq!(redialled(net, STRANGER, |forgery| forgery.header.sender = session(1)), []);
    assert_eq!(redialled(net, 2, |_| {}), [], "a member");
}

/// Sends a datagram from an earlier process of node `by`, and returns the Notice that it gets.
fn notice_for_earlier_process(net: &mut Network, by: u8) -> Option<Notice> {
    let earlier = Session::new(START - 1, by.into());
    let update = Update::new(
        name(by),
        earlier,
        Endpoints::one(addr(by)),
        Status::new(MemberState::Alive, 0),
    );
    let body = Body::Updates(write_updates(&[update]).into());
    for datagram in send(net, by, &body, |forgery| forgery.header.sender = earlier).sent {
        if let Body::Notice(notice) = datagram.body() {
            return Some(notice);
        }
    }
    None
}

#[test]
fn earlier_process_learns_who_holds_its_name() {
    let net = &mut pair();
    for n in [1, 2] {
        let conflict = Notice::Conflict { session: session(n), holder: Endpoints::one(addr(n)) };
        assert_eq!(notice_for_earlier_process(net, n), Some(conflict));
    }
    net.command(2, Command::Leave);
    net.run_for(secs(1));
    let notices: Vec<_> = (0..30).filter_map(|_| notice_for_earlier_process(net, 2)).collect();
    assert_eq!(notices, [Notice::Superseded { session: session(2) }; 20], "up to the rate limit");
}
