//! Tests path validation with spoofed sources, disappearing proxies and fallback addresses.

use std::net::SocketAddr;

use super::harness::{World, addr, session};
use crate::types::Status;
use crate::wire::{Body, Update, write_updates};
use crate::{Command, Endpoints, Event, MemberState, NameHash, NodeName};

fn path(world: &mut World, by: u8, of: u8) -> Option<SocketAddr> {
    let name = format!("n{of}@host").parse().expect("valid");
    world.node(by).members.find(NameHash::of(&name)).expect("it is known").path()
}

fn suspicions(world: &World) -> usize {
    world.events.iter().filter(|(_, _, event)| matches!(event, Event::Suspect(_))).count()
}

/// An attacker rewrites the source of each datagram from node 2 to a different victim's address.
#[test]
fn spoofed_source_causes_no_amplification() {
    let mut world = World::joined(4);
    let since = world.sent.len();
    let is_victim = |addr: SocketAddr| addr.ip().to_string().starts_with("10.9.");
    world.way = |from, to, n| {
        let victim = SocketAddr::from(([10, 9, (n / 256) as u8, n as u8], 4747));
        Some((if from == addr(2) && to == addr(1) { victim } else { from }, to))
    };
    world.run(60_000);
    let len = |wanted: &dyn Fn(SocketAddr, SocketAddr) -> bool| {
        let sent = world.sent[since..].iter().filter(|(_, from, to, _)| wanted(*from, *to));
        sent.fold((0, 0), |(count, sum), (.., bytes)| (count + 1, sum + bytes.len()))
    };
    let (redirected, drawn) = (
        len(&|from, to| from == addr(2) && to == addr(1)),
        len(&|from, to| from == addr(1) && is_victim(to)),
    );
    println!("redirected {redirected:?}, drawn {drawn:?}");
    assert!(redirected.0 > 50 && drawn.1 <= redirected.1, "{redirected:?} {drawn:?}");
    assert_eq!(path(&mut world, 1, 2), Some(addr(2)));
    assert_eq!(suspicions(&world), 0);
}

/// A proxy forwards the traffic between two members from its own address, and later disappears.
#[test]
fn direct_path_is_restored_after_proxy_disappears() {
    let mut world = World::joined(4);
    // Block the direct link, so that the proxy's address becomes the path.
    world.way = |from, to, _| match (from, to) {
        (from, to) if from == addr(2) && to == addr(1) => Some((addr(77), to)),
        (from, to) if from == addr(1) && to == addr(77) => Some((from, addr(2))),
        (from, to) if from == addr(1) && to == addr(2) => None,
        same => Some(same),
    };
    world.run(20_000);
    assert_eq!(path(&mut world, 1, 2), Some(addr(77)));
    world.way = |from, to, _| (to != addr(77)).then_some((from, to));
    world.run(20_000);
    assert_eq!((path(&mut world, 1, 2), suspicions(&world)), (Some(addr(2)), 0));
    // The proxy must not take over the path while the direct link works.
    world.way = |from, to, _| match (from, to) {
        (from, to) if from == addr(2) && to == addr(1) => Some((addr(77), to)),
        (from, to) if from == addr(1) && to == addr(77) => Some((from, addr(2))),
        same => Some(same),
    };
    world.run(20_000);
    assert_eq!(path(&mut world, 1, 2), Some(addr(2)));
}

#[test]
fn fallback_address_is_learned_and_survives_a_refutation() {
    // Use enough nodes that most learn the new address second-hand.
    let mut world = World::joined(16);
    let second = SocketAddr::from(([10, 1, 0, 2], 4747));
    let mut endpoints = Endpoints::one(addr(2));
    endpoints.add(second);
    let all = vec![addr(2).ip(), second.ip()];
    world.command(2, Command::SetAddresses { endpoints, all });
    let is_known = |world: &mut World, by: u8| {
        let name = "n2@host".parse().expect("valid");
        world.node(by).member(&name).expect("it is known").endpoints.contains(second)
    };
    world.run(10_000);
    assert!((3..=16).all(|by| is_known(&mut world, by)), "the new address");
    world.stop(2);
    while world.state(2, 1) == MemberState::Alive {
        world.run(1);
    }
    world.resume(2);
    world.run(10_000);
    assert_eq!(world.state(2, 1), MemberState::Alive);
    assert!((3..=16).all(|by| is_known(&mut world, by)), "after the refutation");
}

/// A new member's own datagrams carry only its primary address, and can arrive before the update
/// that lists all of its addresses.
#[test]
fn fallback_address_is_learned_from_a_late_update() {
    let mut world = World::joined(8);
    let alive = Status::new(MemberState::Alive, 0);
    world.report((9, 1), 9, alive);
    world.run(20);

    let name: NodeName = "n9@host".parse().expect("valid");
    let second = SocketAddr::from(([10, 1, 0, 9], 4747));
    let mut endpoints = Endpoints::one(addr(9));
    endpoints.add(second);
    let update = Update::new(name.clone(), session(9), endpoints, alive);
    world.forge(2, 1, &Body::Updates(write_updates(&[update]).into()));
    world.run(50);

    for by in 1..=8 {
        let member = world.node(by).member(&name).expect("it is known");
        assert!(member.endpoints.contains(second), "node {by} has {:?}", member.endpoints);
    }
}
