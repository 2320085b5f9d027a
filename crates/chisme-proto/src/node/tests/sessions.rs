//! Tests sessions under name conflicts and clock skew.

use std::net::SocketAddr;

use super::harness::{START, World, YEAR, addr, at, node_with, session};
use crate::wire::tests::golden::ring;
use crate::wire::{Body, Kind, Notice};
use crate::{Command, Config, ContactResult, Endpoints, Identity, MemberState, Node, Session};

#[test]
fn name_conflict_survives_a_lost_round() {
    let mut world = World::joined(2);
    let newer = Session::new(START + 5_000, 9);
    let name = "n1@host".parse().expect("valid");
    let identity = Identity { name, session: newer, endpoints: Endpoints::one(addr(50)) };
    let twin = Node::new(Config::new(ring()), identity, [50; 32], at(world.now)).expect("valid");
    world.nodes.push((addr(50), twin));
    let notice = Notice::Conflict { session: newer, holder: Endpoints::one(addr(50)) };
    world.forge(2, 1, &Body::Notice(notice));
    // The twin answers for a second, then dies. After four unanswered rounds, node 1 supersedes the
    // twin's session.
    world.run(1_000);
    world.kill(50);
    world.run(30_000);
    assert!(world.node(1).session() > newer);
}

#[test]
fn corrected_clock_frees_the_name() {
    let early = Session::new(START + 11 * YEAR, 1);
    let nodes = vec![node_with(1, session(1), 0, |_| {}), node_with(2, early, 0, |_| {})];
    let mut world = World::of(nodes);
    world.connect(2, 1);
    world.run(6_000);
    assert!(matches!(world.results[..], [ContactResult::Refused(_)]));
    let now = world.now;
    *world.node(2) = node_with(2, Session::new(START + now, 1), now, |_| {});
    world.connect(2, 1);
    world.run(6_000);
    assert!(matches!(world.results[1..], [ContactResult::Joined(_)]), "{:?}", world.results);
}

#[test]
fn notices_do_not_push_a_session_ahead() {
    let mut world = World::joined(2);
    for n in 1..=5 {
        let far = Session::new(START + n * (10 * YEAR - 1_000), 1);
        world.forge(2, 1, &Body::Notice(Notice::Superseded { session: far }));
    }
    assert!(world.node(1).session().unix_millis() < START + 10 * YEAR);
}

#[test]
fn replayed_proof_from_skewed_clock_is_ignored() {
    let early = Session::new(START + 11 * YEAR, 1);
    let nodes = vec![node_with(1, session(1), 0, |_| {}), node_with(2, early, 0, |_| {})];
    let mut world = World::of(nodes);
    world.connect(2, 1);
    let is_proof = |sent: &&(u64, SocketAddr, SocketAddr, Vec<u8>)| sent.3[1] == Kind::Proof as u8;
    let (_, from, to, proof) = world.sent.iter().find(is_proof).expect("it was sent").clone();
    (0..10).for_each(|_| world.send(from, to, proof.clone()));
    world.deliver();
    assert_eq!(world.count(Kind::Refused, 1, 0), 1);
}

#[test]
fn members_stay_when_all_clocks_are_corrected() {
    let early = |n: u8| Session::new(START + 11 * YEAR, n.into());
    let mut world = World::of((1..=2).map(|n| node_with(n, early(n), 0, |_| {})).collect());
    world.connect(2, 1);
    for n in 1..=2 {
        world.command(n, Command::SetClock(START));
    }
    world.run(20_000);
    assert_eq!(world.state(2, 1), MemberState::Alive);
}
