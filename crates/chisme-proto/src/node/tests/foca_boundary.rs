//! Tests that foca is used as documented under every kind of fault.
//!
//! The harness runs `boundary_checks` after each input. This scenario exercises every message and
//! timer type, then checks that no timer was lost.

use std::collections::BTreeSet;

use super::harness::{START, World, addr, node_with};
use crate::{MemberState, Session, SwimMessage};

const NODES: u8 = 7;

/// Long enough for all timers to fire: `RemoveDown` is deferred by a minute, and then until foca's
/// next probe.
const CALM_MS: u64 = 70_000;

/// foca's probe interval: every other one-second probe period.
const TURN_MS: u64 = 2_000;

#[test]
fn foca_gets_only_real_packets_and_its_own_timers() {
    let mut world = World::joined(NODES);
    world.has_seeds = true;
    lose_every_third_datagram(&mut world);
    cut_one_way(&mut world);
    freeze(&mut world);
    partition_and_heal(&mut world);
    isolate_and_heal(&mut world);
    restart(&mut world);
    crash(&mut world);
    world.run(CALM_MS);

    assert_all_alive(&world);
    for (addr, _) in &world.nodes {
        let lost = world.boundary.undelivered(*addr, world.now - TURN_MS);
        assert!(lost.is_empty(), "the foca of {addr} never got {lost:?}");
    }
    let exercised = &world.boundary.exercised;
    assert_eq!(exercised.messages_read, SwimMessage::ALL.iter().copied().collect());
    let timers = ["ProbeRandomMember", "SendIndirectProbe", "ChangeSuspectToDown", "RemoveDown"];
    assert_eq!(exercised.timers_delivered, BTreeSet::from(timers));
    assert!(exercised.relayed_packets > 0, "no packet went through a Relay datagram");
    // Recreating a foca instance clears its pending timers, which would hide any that were lost.
    assert_eq!(exercised.instances, usize::from(NODES) + 1, "one for each process");
}

fn lose_every_third_datagram(world: &mut World) {
    world.loses = 3;
    world.run(20_000);
    world.loses = usize::MAX;
}

/// Blocks node 1's datagrams to nodes 2 and 3, forcing it to use relays.
fn cut_one_way(world: &mut World) {
    world.way = |from, to, _| {
        let is_cut = from == addr(1) && (to == addr(2) || to == addr(3));
        (!is_cut).then_some((from, to))
    };
    world.run(30_000);
    heal(world);
}

/// Freezes node 4 twice: first until it is suspected, then until it is declared down.
fn freeze(world: &mut World) {
    for state in [MemberState::Suspect, MemberState::Down] {
        world.stop(4);
        run_until(world, 4, state);
        world.resume(4);
        heal(world);
    }
}

fn partition_and_heal(world: &mut World) {
    world.way = |from, to, _| ((from <= addr(3)) == (to <= addr(3))).then_some((from, to));
    world.run(20_000);
    assert_eq!((world.state(5, 1), world.state(1, 5)), (MemberState::Down, MemberState::Down));
    heal(world);
}

/// Isolates node 5, so that its foca instance loses its last member and invalidates its timers.
fn isolate_and_heal(world: &mut World) {
    world.way = |from, to, _| (from != addr(5) && to != addr(5)).then_some((from, to));
    world.run(30_000);
    assert!(world.node(5).components.swim.members().is_empty());
    heal(world);
}

fn restart(world: &mut World) {
    let now = world.now;
    *world.node(6) = node_with(6, Session::new(START + now, 6), now, |_| {});
    world.connect(6, 1);
    heal(world);
}

fn crash(world: &mut World) {
    world.kill(NODES);
    run_until(world, NODES, MemberState::Down);
}

/// Restores the network and waits for the cluster to converge.
#[track_caller]
fn heal(world: &mut World) {
    world.way = |from, to, _| Some((from, to));
    world.run(20_000);
    assert_all_alive(world);
}

/// Runs until node 1 sees `member` in the given state.
fn run_until(world: &mut World, member: u8, state: MemberState) {
    let deadline = world.now + 20_000;
    while world.state(member, 1) != state {
        assert!(world.now < deadline, "node {member} is never {state}");
        world.run(1);
    }
}

#[track_caller]
fn assert_all_alive(world: &World) {
    for (addr, node) in &world.nodes {
        let alive = node.members.iter().filter(|member| member.is_alive()).count();
        assert_eq!(alive + 1, world.nodes.len(), "in the view of {addr} at {} ms", world.now);
    }
}
