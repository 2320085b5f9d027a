//! Tests the join handshake, including a member that leaves right after joining.

use std::net::SocketAddr;

use super::harness::{START, World, addr, at, node_with, session};
use crate::wire::tests::golden::ring;
use crate::wire::{Kind, envelope};
use crate::{
    Command, Config, Contact, ContactResult, Endpoints, Event, Identity, Input, MemberState, Node,
    Output, RequestId, Session, VersionRange,
};

#[test]
fn different_lowest_versions_are_refused() {
    let versions =
        |min, max| move |config: &mut Config| config.versions = VersionRange { min, max };
    let nodes = vec![
        node_with(1, session(1), 0, versions(1, 2)),
        node_with(2, session(2), 0, versions(2, 3)),
    ];
    let mut world = World::of(nodes);
    world.connect(2, 1);
    world.run(6_000);
    assert!(matches!(world.results[..], [ContactResult::Refused(_)]), "{:?}", world.results);
    assert_eq!(world.node(1).members.up(), 0);
}

#[test]
fn every_hello_is_long_enough() {
    for len in 3..=250 {
        let name: crate::NodeName = format!("{}@b", "a".repeat(len)).parse().expect("valid");
        let wanted_name = Some(name.clone());
        let identity = Identity { name, session: session(1), endpoints: Endpoints::one(addr(1)) };
        let mut node = Node::new(Config::new(ring()), identity, [1; 32], at(0)).expect("valid");
        let contacts = vec![Contact { addr: addr(2), wanted_name }];
        let connect = Command::Connect { request: RequestId(1), contacts };
        node.handle_input(Input::Command(connect), at(0));
        while let Some(output) = node.poll_output() {
            if let Output::Transmit { bytes, .. } = output {
                assert!((448..=envelope::MAX_DATAGRAM).contains(&bytes.len()), "{}", bytes.len());
            }
        }
    }
}

#[test]
fn connect_resumes_after_process_pause() {
    let mut world = World::of(vec![node_with(1, session(1), 0, |_| {})]);
    world.connect(1, 2);
    world.now += 10_000;
    world.run(100);
    assert!(world.results.is_empty(), "no time has passed for the answer");
    assert!(world.count(Kind::Hello, 1, 10_000) <= 2);
    world.nodes.push((addr(2), node_with(2, session(2), world.now, |_| {})));
    world.run(3_000);
    assert!(matches!(world.results[..], [ContactResult::Joined(_)]), "{:?}", world.results);
}

#[test]
fn finished_attempts_leave_no_timer() {
    let mut world = World::joined(2);
    let before = world.node(1).timers.len();
    for _ in 0..15 {
        world.now += 1;
        world.connect(1, 2);
    }
    assert_eq!(world.results.len(), 1 + 15);
    assert!(world.node(1).timers.len() <= before + 2);
}

#[test]
fn member_that_left_is_not_reported_up() {
    let mut world = World::joined(4);
    let now = world.now;
    *world.node(2) = node_with(2, Session::new(START + now, 2), now, |_| {});
    world.connect(2, 3);
    while world.results.len() < 4 {
        world.run(1);
    }
    world.command(2, Command::Leave);
    let left = world.now;
    world.run(5_000);
    let is_late = |(when, _, event): &&(u64, SocketAddr, Event)| {
        *when > left && matches!(event, Event::Up(_))
    };
    let late: Vec<_> =
        world.events.iter().filter(is_late).map(|(when, by, _)| (when - left, by)).collect();
    assert!(late.is_empty(), "reported up after it left: {late:?}");
    assert!([1, 3, 4].into_iter().all(|n| world.state(2, n) == MemberState::Left));
}
