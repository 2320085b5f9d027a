//! Tests that foca gets only real packets and its own timers, under every kind of fault.
//!
//! The harness runs `boundary_checks` after each input. This scenario exercises every message and
//! timer type, then checks that no timer was lost.

use std::collections::BTreeSet;
use std::time::Duration;

use super::network::setup::{contact, secs};
use super::network::{Firewall, Network};
use crate::{MemberState, SwimMessage};

const NODES: u8 = 7;

/// How long to wait for all of foca's timers to be delivered. The slowest timer is `RemoveDown`,
/// which waits for one minute and is then delivered with foca's next probe.
const SETTLE_TIME: Duration = secs(70);

/// How often foca probes: once every two probe periods, which last one second each.
const PROBE_INTERVAL: Duration = secs(2);

#[test]
fn foca_gets_only_real_packets_and_its_own_timers() {
    let mut net = Network::joined(NODES);
    net.seeds = Some((1..=3).map(contact).collect());
    lose_every_third_datagram(&mut net);
    block_one_way(&mut net);
    freeze(&mut net);
    partition_and_heal(&mut net);
    isolate_and_heal(&mut net);
    restart(&mut net);
    crash(&mut net);
    let cutoff = net.now + (SETTLE_TIME - PROBE_INTERVAL);
    net.run_for(SETTLE_TIME);

    assert_all_alive(&net);
    for (n, _) in net.nodes() {
        let lost = net.boundary().undelivered(n, cutoff);
        assert!(lost.is_empty(), "the foca of node {n} never got {lost:?}");
    }
    let exercised = &net.boundary().exercised;
    assert_eq!(exercised.messages_read, SwimMessage::ALL.iter().copied().collect());
    let timers = ["ProbeRandomMember", "SendIndirectProbe", "ChangeSuspectToDown", "RemoveDown"];
    assert_eq!(exercised.timers_delivered, BTreeSet::from(timers));
    assert!(exercised.relayed_packets > 0, "no packet went through a Relay datagram");
    // Check that no foca instance was recreated. That would have cleared its pending timers and
    // hidden any that were lost.
    assert_eq!(exercised.instances, usize::from(NODES) + 1, "one for each process");
}

fn lose_every_third_datagram(net: &mut Network) {
    net.lose_every(3);
    net.run_for(secs(20));
    net.heal();
}

/// Blocks node 1's datagrams to nodes 2 and 3, forcing it to use relays.
fn block_one_way(net: &mut Network) {
    net.block(1, 2, Firewall::Drops);
    net.block(1, 3, Firewall::Drops);
    net.run_for(secs(30));
    heal(net);
}

/// Freezes node 4 twice: first until it is suspected, then until it is declared down.
fn freeze(net: &mut Network) {
    for state in [MemberState::Suspect, MemberState::Down] {
        net.pause(4);
        net.run_until(secs(20), |net| net.state(1, 4) == state);
        net.resume(4);
        heal(net);
    }
}

fn partition_and_heal(net: &mut Network) {
    net.partition(&[1, 2, 3]);
    net.run_for(secs(20));
    assert_eq!((net.state(1, 5), net.state(5, 1)), (MemberState::Down, MemberState::Down));
    heal(net);
}

/// Isolates node 5 so that its foca instance loses its last member and invalidates its timers.
fn isolate_and_heal(net: &mut Network) {
    net.partition(&[5]);
    net.run_for(secs(30));
    assert!(net.node(5).components.swim.members().is_empty());
    heal(net);
}

fn restart(net: &mut Network) {
    net.restart(6);
    net.connect(6, 1);
    heal(net);
}

fn crash(net: &mut Network) {
    net.kill(NODES);
    net.run_until(secs(20), |net| net.state(1, NODES) == MemberState::Down);
}

/// Restores the network and waits for the cluster to converge.
#[track_caller]
fn heal(net: &mut Network) {
    net.heal();
    net.run_for(secs(20));
    assert_all_alive(net);
}

#[track_caller]
fn assert_all_alive(net: &Network) {
    for (n, node) in net.nodes() {
        let alive = node.members.iter().filter(|member| member.is_alive()).count();
        assert_eq!(alive + 1, net.nodes().count(), "in the view of node {n} at {:?}", net.now);
    }
}
