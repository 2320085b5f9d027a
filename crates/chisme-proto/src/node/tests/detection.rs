//! Tests failure detection with local process pauses, relays and false reports.

use super::boundary_checks::{foca_packet, open_body};
use super::network::setup::{addr, millis, name, secs, session};
use super::network::{Datagram, Network};
use crate::types::Status;
use crate::wire::tests::golden::hex;
use crate::wire::{Body, Kind, Relay};
use crate::{MemberState, NameHash, SwimMessage};

#[test]
fn detection_resumes_after_process_pause() {
    for pause in [secs(1), secs(60), secs(600)] {
        let mut net = Network::joined(5);
        net.kill(5);
        net.run_until(secs(60), |net| net.state(1, 5) != MemberState::Alive);
        net.pause(1);
        // Let the other nodes declare node 5 down, so that their updates queue up in node 1's
        // socket.
        net.run_for(millis(3_500));
        net.skip(pause);
        net.resume(1);
        let woken = net.now;
        net.run_for(secs(20));
        assert!(net.node(1).counters.freezes <= 1, "a single pause counts once");
        assert_eq!(net.state(1, 5), MemberState::Down);
        let mut pings = 0;
        for Datagram { sent_at, from, bytes, .. } in &net.sent {
            let is_ping =
                foca_packet(bytes).is_some_and(|packet| packet[0] == SwimMessage::Ping as u8);
            pings += usize::from(is_ping && *sent_at > woken && *from == addr(1));
        }
        // foca's Pings alternate with the verifier's Probes, so count both.
        let probes = net.count_sent(Kind::Probe, 1, woken + millis(1));
        assert!(pings >= 7 && pings + probes >= 15, "{pings} Pings, {probes} Probes");
    }
}

#[test]
fn repeated_pauses_do_not_hide_a_crash() {
    let mut net = Network::joined(5);
    net.kill(5);
    for _ in 0..10 {
        net.run_for(millis(1_400));
        net.skip(millis(800));
    }
    assert_eq!(net.state(1, 5), MemberState::Down);
}

#[test]
fn relay_requests_are_not_duplicated() {
    let mut net = Network::joined(6);
    [3, 4, 5].into_iter().for_each(|n| net.kill(n));
    let since = net.sent.len();
    net.run_for(secs(6));
    let mut requests = Vec::new();
    for Datagram { sent_at, from, to, bytes } in &net.sent[since..] {
        let request = match open_body(bytes) {
            // Identify a PingReq by its type byte and the 8-byte target that follows.
            Some(Body::Swim(packet)) if packet[0] == SwimMessage::PingReq as u8 => {
                hex(&packet[..9])
            }
            Some(Body::Relay(relay @ Relay::To(..))) => format!("{relay:?}"),
            _ => continue,
        };
        requests.push((sent_at, from, to, request));
    }
    let all = requests.len();
    requests.sort();
    requests.dedup();
    assert!(all > 10 && requests.len() == all, "{} of {all} are different", requests.len());
}

#[test]
fn reported_down_is_verified_before_it_is_emitted() {
    let mut net = Network::joined(4);
    for incarnation in [0, 7] {
        net.report((3, 1), 2, Status::new(MemberState::Down, incarnation));
        assert_eq!(net.state(1, 2), MemberState::Alive);
        net.run_for(secs(5));
        assert_eq!(net.state(1, 2), MemberState::Alive);
        assert_eq!(net.node(2).local.incarnation, incarnation + 1, "it has refuted the Down");
    }
    assert!(net.events.is_empty(), "{:?}", net.events);
    net.kill(2);
    net.report((3, 1), 2, Status::new(MemberState::Down, 8));
    net.run_for(millis(2_500));
    assert_eq!(net.state(1, 2), MemberState::Down, "it does not answer");
}

#[test]
fn member_refutes_a_false_down() {
    let mut net = Network::joined(4);
    for n in [1, 3, 4] {
        let entry = net.node(n).members.find(NameHash::of(&name(2)));
        let id = entry.expect("the member is known").id();
        net.node_mut(n).apply(id, Status::new(MemberState::Down, 0));
    }
    net.run_for(secs(3));
    assert!([1, 3, 4].into_iter().all(|n| net.state(n, 2) == MemberState::Alive));
    assert_eq!(net.node(2).session(), session(2), "users of node 2 notice nothing");
}

#[test]
fn burst_from_a_down_member_causes_one_probe_and_no_relays() {
    let mut net = Network::joined(4);
    net.kill(2);
    net.run_for(secs(20));
    assert_eq!(net.state(1, 2), MemberState::Down);

    let since = net.sent.len();
    for _ in 0..10 {
        net.report((2, 1), 3, Status::new(MemberState::Alive, 0));
        net.run_for(millis(1));
    }

    let sent = &net.sent[since..];
    let probes = sent.iter().filter(|datagram| datagram.is(Kind::Probe) && datagram.to == addr(2));
    assert_eq!(probes.count(), 1);
    assert!(!sent.iter().any(|datagram| datagram.is(Kind::Relay)));
}

#[test]
fn member_falsely_reported_left_starts_a_new_session() {
    let mut net = Network::joined(4);
    net.report((3, 1), 2, Status::new(MemberState::Left, 0));
    assert_eq!(net.state(1, 2), MemberState::Left);
    net.run_for(secs(20));
    assert_eq!(net.state(1, 2), MemberState::Alive);
    assert!(net.node(2).session() > session(2));
}
