//! Golden vectors for foca's packets, produced by real foca instances talking to each other.

use foca::{Member, State};

use super::Contents;
use super::instance::{Effects, FocaTimer, Gossip, Instance};
use crate::types::{NameHash, ShortId, Status};
use crate::wire::tests::golden::{check, hex, name};
use crate::{Detector, MemberState, Session, SwimMessage};

const FIXTURE: &str = include_str!("golden.txt");

fn id(n: u64) -> ShortId {
    let session = Session::from_u64(0x0102_0304_0506_0707 + n);
    ShortId::new(NameHash::of(&name(&format!("n{n}@host"))), session)
}

/// Creates a foca instance for member `n` and adds member `known` to it. Returns the instance and
/// its first probe timer.
fn foca_of(n: u64, known: u64) -> (Instance, FocaTimer) {
    let mut instance = Instance::new(id(n), &Detector::default(), [7; 32]);
    let (timer, _) = introduce(&mut instance, known).timers.remove(0);
    (instance, timer)
}

fn introduce(instance: &mut Instance, n: u64) -> Effects {
    instance.apply(Member::alive(id(n)), Gossip::No)
}

/// Asserts that foca sent exactly one packet and that the packet matches the fixture. Returns its
/// bytes and its parsed contents.
#[track_caller]
fn check_packet(name: &str, message: SwimMessage, effects: &Effects) -> (Box<[u8]>, Contents) {
    let [(_, packet)] = &effects.packets[..] else { panic!("{name}: {effects:?}") };
    check(&without_spaces(FIXTURE), name, &hex(packet));
    assert_eq!(SwimMessage::from_u8(packet[0]), Some(message));
    (packet.clone(), Contents::read(packet).expect("well formed"))
}

/// Strips the spaces that separate fields in the fixture.
fn without_spaces(fixture: &str) -> String {
    let mut text = String::new();
    for line in fixture.lines() {
        text += &if line.starts_with('[') { line.to_owned() } else { line.replace(' ', "") };
        text.push('\n');
    }
    text
}

#[test]
fn direct_and_indirect_probe() {
    let (mut prober, first_probe) = foca_of(1, 2);
    let (mut target, _) = foca_of(2, 1);
    let (mut relay, _) = foca_of(3, 1);
    _ = introduce(&mut target, 3);
    _ = introduce(&mut relay, 2);

    let mut probe = prober.handle_timer(first_probe);
    let (ping, contents) = check_packet("ping", SwimMessage::Ping, &probe);
    assert_eq!((contents.author, contents.incarnation, contents.ack), (id(1), 0, None));
    let (_, contents) = check_packet("ack", SwimMessage::Ack, &target.handle_data(&ping));
    assert_eq!(contents.ack, Some((id(2), 1)));

    // Pretend that the Ack was lost so that the prober falls back to an indirect probe.
    _ = introduce(&mut prober, 3);
    let (ask_relays, _) = probe.timers.remove(0);
    let (packet, _) =
        check_packet("ping req", SwimMessage::PingReq, &prober.handle_timer(ask_relays));
    let (packet, _) =
        check_packet("indirect ping", SwimMessage::IndirectPing, &relay.handle_data(&packet));
    let (packet, _) =
        check_packet("indirect ack", SwimMessage::IndirectAck, &target.handle_data(&packet));
    let (_, contents) =
        check_packet("forwarded ack", SwimMessage::ForwardedAck, &relay.handle_data(&packet));
    assert_eq!((contents.author, contents.ack), (id(3), Some((id(2), 1))));
}

#[test]
fn suspicion_and_refutation() {
    let (mut accuser, _) = foca_of(1, 2);
    let (mut suspect, _) = foca_of(2, 1);
    _ = accuser.apply(Member::new(id(2), 251, State::Suspect), Gossip::Yes);
    let (packet, contents) =
        check_packet("gossip, with a suspicion", SwimMessage::Gossip, &accuser.gossip());
    assert_eq!(contents.statuses, [(id(2), Status::new(MemberState::Suspect, 251))]);

    let effects = suspect.handle_data(&packet);
    let (packet, contents) =
        check_packet("gossip, by a member that refutes", SwimMessage::Gossip, &effects);
    assert_eq!((contents.author, contents.incarnation), (id(2), 252));
    _ = accuser.handle_data(&packet);

    let (mut third, first_probe) = foca_of(3, 1);
    _ = introduce(&mut accuser, 3);
    let (_, ping) = third.handle_timer(first_probe).packets.remove(0);
    let (_, contents) =
        check_packet("ack, with a refutation", SwimMessage::Ack, &accuser.handle_data(&ping));
    assert_eq!(contents.statuses, [(id(2), Status::new(MemberState::Alive, 252))]);
}

/// A suspicion must stop being gossiped eventually, or the cluster would never become idle again.
#[test]
fn gossip_ends_after_eight_packets() {
    let (mut accuser, _) = foca_of(1, 2);
    _ = accuser.apply(Member::new(id(2), 0, State::Suspect), Gossip::Yes);
    for _ in 0..8 {
        assert_eq!(accuser.backlog(), 1);
        let (_, packet) = accuser.gossip().packets.remove(0);
        assert_eq!(Contents::read(&packet).expect("well formed").statuses.len(), 1);
    }
    assert_eq!(accuser.backlog(), 0);
}
