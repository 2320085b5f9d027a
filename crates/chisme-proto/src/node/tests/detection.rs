//! Tests failure detection with local process pauses, relays and false reports.

use super::boundary_checks::{foca_packet, open_body};
use super::harness::{World, addr, session};
use crate::types::Status;
use crate::wire::tests::golden::hex;
use crate::wire::{Body, Kind, Relay};
use crate::{MemberState, NameHash, SwimMessage};

#[test]
fn detection_resumes_after_process_pause() {
    for stopped in [1_000, 60_000, 600_000] {
        let mut world = World::joined(5);
        world.kill(5);
        while world.state(5, 1) == MemberState::Alive {
            world.run(1);
        }
        world.stop(1);
        // Let the other nodes declare node 5 down, so that their updates queue up in node 1's
        // socket.
        world.run(3_500);
        world.now += stopped;
        world.resume(1);
        world.stopped.clear();
        let woken = world.now;
        world.run(20_000);
        assert!(world.node(1).counters.freezes <= 1, "a single stop counts once");
        assert_eq!(world.state(5, 1), MemberState::Down);
        let mut pings = 0;
        for (when, from, _, bytes) in &world.sent {
            let is_ping =
                foca_packet(bytes).is_some_and(|packet| packet[0] == SwimMessage::Ping as u8);
            pings += usize::from(is_ping && *when > woken && *from == addr(1));
        }
        // foca's Pings alternate with the verifier's Probes, so count both.
        let probes = world.count(Kind::Probe, 1, woken + 1);
        assert!(pings >= 7 && pings + probes >= 15, "{pings} Pings, {probes} Probes");
    }
}

#[test]
fn repeated_pauses_do_not_hide_a_crash() {
    let mut world = World::joined(5);
    world.kill(5);
    for _ in 0..10 {
        world.run(1_400);
        world.now += 800;
    }
    assert_eq!(world.state(5, 1), MemberState::Down);
}

#[test]
fn relay_requests_are_not_duplicated() {
    let mut world = World::joined(6);
    [3, 4, 5].into_iter().for_each(|n| world.kill(n));
    let since = world.sent.len();
    world.run(6_000);
    let mut asked = Vec::new();
    for (when, from, to, bytes) in &world.sent[since..] {
        let request = match open_body(bytes) {
            // Identify a PingReq by its type byte and the 8-byte target that follows.
            Some(Body::Swim(packet)) if packet[0] == SwimMessage::PingReq as u8 => {
                hex(&packet[..9])
            }
            Some(Body::Relay(relay @ Relay::To(..))) => format!("{relay:?}"),
            _ => continue,
        };
        asked.push((when, from, to, request));
    }
    let all = asked.len();
    asked.sort();
    asked.dedup();
    assert!(all > 10 && asked.len() == all, "{} of {all} are different", asked.len());
}

#[test]
fn reported_down_is_verified_before_it_is_emitted() {
    let mut world = World::joined(4);
    for incarnation in [0, 7] {
        world.report((3, 1), 2, Status::new(MemberState::Down, incarnation));
        assert_eq!(world.state(2, 1), MemberState::Alive);
        world.run(5_000);
        assert_eq!(world.state(2, 1), MemberState::Alive);
        assert_eq!(world.node(2).local.incarnation, incarnation + 1, "it has refuted the Down");
    }
    assert!(world.events.is_empty(), "{:?}", world.events);
    world.kill(2);
    world.report((3, 1), 2, Status::new(MemberState::Down, 8));
    world.run(2_500);
    assert_eq!(world.state(2, 1), MemberState::Down, "it does not answer");
}

#[test]
fn member_refutes_a_false_down() {
    let mut world = World::joined(4);
    for n in [1, 3, 4] {
        let entry = world.node(n).members.find(NameHash::of(&"n2@host".parse().expect("valid")));
        let id = entry.expect("it is known").id();
        world.node(n).apply(id, Status::new(MemberState::Down, 0));
    }
    world.run(3_000);
    assert!([1, 3, 4].into_iter().all(|n| world.state(2, n) == MemberState::Alive));
    assert_eq!(world.node(2).session(), session(2), "users of node 2 notice nothing");
}

#[test]
fn member_falsely_reported_left_starts_a_new_session() {
    let mut world = World::joined(4);
    world.report((3, 1), 2, Status::new(MemberState::Left, 0));
    assert_eq!(world.state(2, 1), MemberState::Left);
    world.run(20_000);
    assert_eq!(world.state(2, 1), MemberState::Alive);
    assert!(world.node(2).session() > session(2));
}
