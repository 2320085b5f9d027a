//! Tests sessions under name conflicts and clock skew.

use std::assert_matches;

use super::network::setup::{START, addr, name, secs};
use super::network::{Datagram, Network};
use crate::wire::{Body, Kind, Notice};
use crate::{Command, ContactResult, Endpoints, Instant, MemberState, Session};

const YEAR: u64 = 365 * 24 * 3_600 * 1_000;

#[test]
fn name_conflict_survives_a_lost_round() {
    let mut net = Network::joined(2);
    let newer = Session::new(START + 5_000, 9);
    net.start_with(50, |twin| {
        twin.identity.name = name(1);
        twin.identity.session = newer;
    });
    let notice = Notice::Conflict { session: newer, holder: Endpoints::one(addr(50)) };
    net.forge(2, 1, &Body::Notice(notice));
    // The process that shares node 1's name answers for one second, then dies. After four
    // unanswered rounds, node 1 supersedes that process's session.
    net.run_for(secs(1));
    net.kill(50);
    net.run_for(secs(30));
    assert!(net.node(1).session() > newer);
}

#[test]
fn corrected_clock_frees_the_name() {
    let early = Session::new(START + 11 * YEAR, 1);
    let mut net = Network::checked();
    net.start(1);
    net.start_with(2, |setup| setup.identity.session = early);
    net.connect(2, 1);
    net.run_for(secs(6));
    assert_matches!(net.results[..], [ContactResult::Refused(_)]);
    net.restart(2);
    net.connect(2, 1);
    net.run_for(secs(6));
    assert_matches!(net.results[1..], [ContactResult::Joined(_)]);
}

#[test]
fn notices_do_not_push_a_session_ahead() {
    let mut net = Network::joined(2);
    for n in 1..=5 {
        let far = Session::new(START + n * (10 * YEAR - 1_000), 1);
        net.forge(2, 1, &Body::Notice(Notice::Superseded { session: far }));
    }
    assert!(net.node(1).session().unix_millis() < START + 10 * YEAR);
}

#[test]
fn replayed_proof_from_skewed_clock_is_ignored() {
    let early = Session::new(START + 11 * YEAR, 1);
    let mut net = Network::checked();
    net.start(1);
    net.start_with(2, |setup| setup.identity.session = early);
    net.connect(2, 1);
    let proof = net.sent.iter().find(|sent| sent.is(Kind::Proof)).expect("a Proof was sent");
    let Datagram { from, to, bytes, .. } = proof.clone();
    for _ in 0..10 {
        net.inject(from, to, bytes.clone());
    }
    net.deliver_all();
    assert_eq!(net.count_sent(Kind::Refused, 1, Instant::default()), 1);
}

#[test]
fn members_stay_when_all_clocks_are_corrected() {
    let mut net = Network::checked();
    for n in 1..=2 {
        let early = Session::new(START + 11 * YEAR, n.into());
        net.start_with(n, |setup| setup.identity.session = early);
    }
    net.connect(2, 1);
    for n in 1..=2 {
        net.command(n, Command::SetClock(START));
    }
    net.run_for(secs(20));
    assert_eq!(net.state(1, 2), MemberState::Alive);
}
