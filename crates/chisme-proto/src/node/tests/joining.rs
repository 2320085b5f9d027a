//! Tests the join handshake, including a member that leaves right after joining.

use std::assert_matches;

use super::network::setup::{addr, millis, secs};
use super::network::{Datagram, Network};
use crate::wire::{Kind, envelope};
use crate::{Command, Contact, ContactResult, Event, MemberState, RequestId, VersionRange};

#[test]
fn different_lowest_versions_are_refused() {
    let mut net = Network::checked();
    net.start_with(1, |setup| setup.config.versions = VersionRange { min: 2, max: 3 });
    net.start_with(2, |setup| setup.config.versions = VersionRange { min: 3, max: 4 });
    net.connect(2, 1);
    net.run_for(secs(6));
    assert_matches!(net.results[..], [ContactResult::Refused(_)]);
    assert_eq!(net.node(1).members.up(), 0);
}

#[test]
fn every_hello_is_long_enough() {
    for len in 3..=250 {
        let name: crate::NodeName = format!("{}@b", "a".repeat(len)).parse().expect("valid");
        let wanted_name = Some(name.clone());
        let mut net = Network::checked();
        net.start_with(1, |setup| setup.identity.name = name);
        let contacts = vec![Contact { addr: addr(2), wanted_name, is_guess: false }];
        net.command(1, Command::Connect { request: RequestId(1), contacts });
        for Datagram { bytes, .. } in &net.sent {
            assert!((448..=envelope::MAX_DATAGRAM).contains(&bytes.len()), "{}", bytes.len());
        }
    }
}

#[test]
fn connect_resumes_after_process_pause() {
    let mut net = Network::checked();
    net.start(1);
    net.connect(1, 2);
    net.skip(secs(10));
    let resumed = net.now;
    net.run_for(millis(100));
    assert!(net.results.is_empty(), "no time has passed for the answer");
    assert!(net.count_sent(Kind::Hello, 1, resumed) <= 2);
    net.start(2);
    net.run_for(secs(3));
    assert_matches!(net.results[..], [ContactResult::Joined(_)]);
}

#[test]
fn finished_attempts_leave_no_timer() {
    let mut net = Network::joined(2);
    let before = net.node(1).timers.len();
    for _ in 0..15 {
        net.skip(millis(1));
        net.connect(1, 2);
    }
    assert_eq!(net.results.len(), 1 + 15);
    assert!(net.node(1).timers.len() <= before + 2);
}

#[test]
fn member_that_left_is_not_reported_up() {
    let mut net = Network::joined(4);
    net.restart(2);
    net.connect(2, 3);
    net.run_until(secs(60), |net| net.results.len() >= 4);
    net.command(2, Command::Leave);
    let left = net.now;
    net.run_for(secs(5));
    for (at, n, event) in &net.events {
        let is_late = *at > left && matches!(event, Event::Up(_));
        assert!(!is_late, "node {n} reported the member up after it left");
    }
    assert!([1, 3, 4].into_iter().all(|n| net.state(n, 2) == MemberState::Left));
}
