//! Golden vectors of SWIM packets: each message, and updates.

use std::net::SocketAddr;

use super::{MAX_TRANSMISSIONS, Swim, Written};
use crate::context::Audience;
use crate::membership::{LocalMember, Members};
use crate::types::{Evidence, Id, Status};
use crate::wire::tests::golden::{addr, check, hex, name};
use crate::wire::{Message, Packet, PacketWriter, PeerRef, Update};
use crate::{Detector, Endpoints, Identity, Instant, MemberState, Session};

const FIXTURE: &str = include_str!("golden.txt");

const fn session(number: u64) -> Session {
    Session::from_u64(0x0102_0304_0506_0708 + number)
}

/// Returns `n2@host` with an IPv4 address, and `n3@host` with addresses of both families.
fn members() -> (Members, Id, Id) {
    let mut both = Endpoints::one(addr("10.0.0.3:4747"));
    both.set("[2001:db8::3]:4747".parse::<SocketAddr>().expect("an address"));
    let mut members = Members::new();
    let n2 = members.insert(name("n2@host"), session(1), Endpoints::one(addr("10.0.0.2:4747")));
    let n3 = members.insert(name("n3@host"), session(2), both);
    (members, n2, n3)
}

/// Returns the answer of `n1@host` to the first of these members. It tells of all of them.
fn answer(request: Message, members: &Members, about: &[Id]) -> Vec<u8> {
    let endpoints = Endpoints::one(addr("10.0.0.1:4747"));
    let identity = Identity { name: name("n1@host"), session: session(0), endpoints };
    let local = LocalMember::new(identity, Instant::default());
    let mut swim = Swim::new(&Detector::default(), &local, [7; 32]);
    for id in about {
        swim.apply(members.exactly(id).expect("a member"), Audience::Both);
    }
    let asker = members.exactly(&about[0]).expect("a member");
    let mut written = swim.receive(asker, request, &local, members);
    let Written { message, about, .. } = written.pop().expect("foca answers");
    swim.finish(message, None, &about, &local, members)
}

const fn alive(incarnation: u16) -> Status {
    Status::new(MemberState::Alive, incarnation)
}

#[test]
fn every_message() {
    let (members, _, n3) = members();
    let about: PeerRef = members.exactly(&n3).expect("a member").peer_ref();
    for (name, message) in [
        ("ping", Message::Ping(9)),
        ("ack", Message::Ack(250)),
        ("ping req", Message::PingReq(about, 9)),
        ("indirect ping", Message::IndirectPing(about, 9)),
        ("indirect ack", Message::IndirectAck(about, 9)),
        ("forwarded ack", Message::ForwardedAck(about, 9)),
        ("gossip", Message::Gossip),
    ] {
        let bytes = PacketWriter::new(message, 1_000).bytes;
        check(FIXTURE, name, &hex(&bytes));
        let packet = Packet::parse(&bytes).expect("well formed");
        assert_eq!((packet.message, packet.updates.len()), (message, 0));
    }
}

#[test]
fn updates() {
    let (members, n2, n3) = members();
    let updates = [
        (n2, alive(3)),
        (n3, Status::new(MemberState::Suspect, 251)),
        (n2, Status::new(MemberState::Left, 4)),
    ];
    let updates = updates.map(|(id, status)| {
        let known = members.exactly(&id).expect("a member").update();
        Update::new(known.name, id.session, known.endpoints, status)
    });
    let mut packet = PacketWriter::new(Message::Gossip, 1_000);
    for update in &updates {
        assert!(packet.add(update));
    }
    let bytes = packet.bytes;
    check(FIXTURE, "gossip, with three updates", &hex(&bytes));

    let packet = Packet::parse(&bytes).expect("well formed");
    assert_eq!(packet.message, Message::Gossip);
    assert_eq!(packet.updates, updates);
    assert_eq!(packet.updates[2].status(), Status::new(MemberState::Left, 4));
    let both = packet.updates[1].endpoints.v6.map(SocketAddr::V6);
    assert_eq!(both, Some(addr("[2001:db8::3]:4747")));
}

#[test]
fn ack_spreads_what_waits() {
    let (mut members, n2, n3) = members();
    for id in [n2, n3] {
        members.apply(id, alive(0), None, Instant::default());
    }
    let bytes = answer(Message::Ping(9), &members, &[n2, n3]);
    check(FIXTURE, "ack, with two updates", &hex(&bytes));
    let packet = Packet::parse(&bytes).expect("well formed");
    assert_eq!((packet.message, packet.updates.len()), (Message::Ack(9), 2));
}

/// A suspicion and its refutation are not forwarded. Gossip about them must end, or the cluster never rests again.
#[test]
fn gossip_ends_after_some_packets() {
    let (mut members, n2, _) = members();
    members.apply(n2, alive(0), None, Instant::default());
    let identity =
        Identity { name: name("n1@host"), session: session(0), endpoints: Endpoints::default() };
    let local = LocalMember::new(identity, Instant::default());
    let mut swim = Swim::new(&Detector::default(), &local, [7; 32]);
    swim.apply(members.exactly(&n2).expect("a member"), Audience::Both);
    for _ in 0..MAX_TRANSMISSIONS {
        assert!(swim.has_pending_gossip());
        assert_eq!(swim.next_updates(), [n2.index]);
    }
    assert!(!swim.has_pending_gossip());
}

#[test]
fn ack_tells_of_a_crash() {
    let (mut members, n2, n3) = members();
    let crashed = Status::down(0, Evidence::Crash);
    members.apply(n2, alive(0), None, Instant::default());
    members.apply(n3, crashed, None, Instant::default());
    let bytes = answer(Message::Ping(9), &members, &[n2, n3]);
    check(FIXTURE, "ack about a crash", &hex(&bytes));
    let packet = Packet::parse(&bytes).expect("well formed");
    let about = packet.updates.iter().find(|update| update.name == name("n3@host"));
    assert_eq!(about.map(Update::status), Some(crashed));
}
