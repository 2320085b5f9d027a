//! Golden vectors for failure detector and Updates bodies, in `golden_detector.txt`.
//!
//! foca's packets have their own vectors, in `detector/swim/golden.txt`.

use std::time::Duration;

use super::golden::{addr, check, check_body_in, hex, name, sender};
use crate::types::{NameHash, ProbeToken, ShortId, Status};
use crate::wire::{
    Body, DetectorMessage, Probe, ProbeAck, Relay, Update, parse_updates, write_updates,
};
use crate::{DownCause, DownReason, Endpoints, MemberState, Session};

const FIXTURE: &str = include_str!("golden_detector.txt");

const SESSION: Session = Session::from_u64(0x5152_5354_5556_5758);
const TOKEN: ProbeToken = ProbeToken([0x61, 0x62, 0x63, 0x64]);

fn check_body(name: &str, body: &Body<'_>) {
    check_body_in(FIXTURE, name, &sender(), body);
}

fn short_id(text: &str, session: Session) -> ShortId {
    ShortId::new(NameHash::of(&name(text)), session)
}

/// Returns a Ping with probe number 9 from `n1@host` to `n2@host`, with nothing piggybacked.
fn ping() -> DetectorMessage {
    let from = short_id("n1@host", Session::from_u64(0x0102_0304_0506_0708)).to_bytes();
    let to = short_id("n2@host", SESSION).to_bytes();
    DetectorMessage::Swim([&[0, 9][..], &from, &[0], &to, &[0, 0]].concat().into())
}

fn update(text: &str, status: Status) -> Update {
    Update::new(name(text), SESSION, Endpoints::one(addr("10.0.0.2:4747")), status)
}

fn check_updates(name: &str, updates: &[Update]) {
    let bytes = write_updates(updates);
    assert_eq!(parse_updates(&bytes).expect("well formed"), updates);
    check_body(name, &Body::Updates(bytes.into()));
}

/// The short id derivation is part of the wire protocol.
#[test]
fn short_id_is_stable() {
    check(FIXTURE, "short id of n2@host", &hex(&short_id("n2@host", SESSION).to_bytes()));
}

#[test]
fn each_message_directly_and_through_a_relay() {
    let member = short_id("n2@host", SESSION);
    for (name, message) in [
        ("swim", ping()),
        ("probe", DetectorMessage::Probe(Probe { token: TOKEN, to_exceed: None })),
        (
            "probe of a suspect",
            DetectorMessage::Probe(Probe { token: TOKEN, to_exceed: Some(251) }),
        ),
        ("probe ack", DetectorMessage::ProbeAck(ProbeAck { token: TOKEN, incarnation: 252 })),
    ] {
        check_body(name, &message.clone().into());
        check_body(&format!("relay to: {name}"), &Body::Relay(Relay::To(member, message.clone())));
        check_body(&format!("relay from: {name}"), &Body::Relay(Relay::From(member, message)));
    }
}

#[test]
fn host_probe_through_a_relay() {
    let member = short_id("n2@host", SESSION);
    let probe = Probe { token: TOKEN, to_exceed: Some(251) };
    check_body("relay to suspect", &Body::Relay(Relay::ToSuspect(member, probe)));
    check_body("relay: host answered", &Body::Relay(Relay::HostAnswered(member, TOKEN)));
}

#[test]
fn updates_without_a_cause() {
    for (name, status) in [
        ("updates: alive", Status::new(MemberState::Alive, 3)),
        ("updates: suspect", Status::new(MemberState::Suspect, 3)),
        ("updates: forgotten", Status::forgotten(3)),
        ("updates: left", Status::new(MemberState::Left, 3)),
    ] {
        check_updates(name, &[update("n2@host", status)]);
    }
}

#[test]
fn down_with_each_reason() {
    let down = update("n2@host", Status::new(MemberState::Down, 3));
    for reason in DownReason::ALL {
        let cause = DownCause::new(*reason, Duration::from_millis(3_300));
        check_updates(&format!("updates: down, {reason}"), &[down.clone().with_cause(cause)]);
    }
    let mut cause = DownCause::new(DownReason::ProcessExited, Duration::from_millis(12));
    cause.reported_by = Some(name("n3@host"));
    check_updates("updates: down, reported by another member", &[down.with_cause(cause)]);
}

#[test]
fn several_updates() {
    let mut both_families = update("n3@host", Status::new(MemberState::Alive, 251));
    both_families.endpoints.set(addr("[2001:db8::3]:4747"));
    let left = update("n2@host", Status::new(MemberState::Left, 4));
    check_updates("updates: two members", &[both_families, left]);
}
