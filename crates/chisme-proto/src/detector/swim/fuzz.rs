//! Property tests for foca's packets: no input causes a panic, and foca can parse every packet that
//! [`Contents`] accepts.

use foca::Member;
use proptest::collection::vec;
use proptest::prelude::{Strategy, any, proptest};

use super::Contents;
use super::instance::{Gossip, Instance};
use crate::Detector;
use crate::types::{LAST_INCARNATION, ShortId};
use crate::wire::tests::fuzz::mutation;
use crate::wire::{MAX_SWIM_PACKET, encode};

const AUTHOR: [u8; 8] = [1; 8];
const RECEIVER: [u8; 8] = [2; 8];
const GOSSIP: u8 = 6;

/// A member status in a test packet: the byte that is repeated to form the short id, the
/// incarnation, and the state (0 for alive, 1 for suspect).
type WireStatus = (u8, u16, u8);

/// Builds a packet from [`AUTHOR`] to [`RECEIVER`] by hand, following protocol.md.
fn packet(message: u8, incarnation: u16, statuses: &[WireStatus]) -> Vec<u8> {
    let mut bytes = vec![message];
    if (2..GOSSIP).contains(&message) {
        bytes.extend([3; 8]);
    }
    if message < GOSSIP {
        bytes.push(9);
    }
    bytes.extend(AUTHOR);
    encode(&incarnation, &mut bytes);
    bytes.extend(RECEIVER);
    bytes.extend(u16::try_from(statuses.len()).expect("few").to_be_bytes());
    for (id, incarnation, state) in statuses {
        bytes.extend([*id; 8]);
        encode(incarnation, &mut bytes);
        bytes.push(*state);
    }
    bytes
}

fn a_packet() -> impl Strategy<Value = Vec<u8>> {
    let status = (1..5_u8, 0..=LAST_INCARNATION, 0..2_u8);
    (0..=GOSSIP, 0..=LAST_INCARNATION, vec(status, 0..5))
        .prop_map(|(message, incarnation, statuses)| packet(message, incarnation, &statuses))
}

/// Feeds `packet` to foca and asserts that it succeeds. Skips packets that the node would drop.
fn read_if_accepted(packet: &[u8]) {
    let receiver = ShortId::from_bytes(RECEIVER);
    let Ok(contents) = Contents::read(packet) else { return };
    if contents.author == receiver {
        return;
    }
    let mut instance = Instance::new(receiver, &Detector::default(), [7; 32]);
    _ = instance.apply(Member::alive(contents.author), Gossip::No);
    let effects = instance.handle_data(packet);
    assert!(!effects.has_failed);
    for (_, reply) in &effects.packets {
        assert!(Contents::read(reply).is_ok(), "{reply:?}");
    }
}

proptest! {
    #[test]
    fn valid_packets_parse(packet in a_packet()) {
        assert_eq!(Contents::read(&packet).expect("well formed").author.to_bytes(), AUTHOR);
        assert!(Contents::read(&packet[..packet.len() - 1]).is_err(), "one byte is missing");
        assert!(Contents::read(&[&packet[..], &[0]].concat()).is_err(), "one byte too many");
    }

    #[test]
    fn damaged_packets_do_not_panic(mut packet in a_packet(), mutations in vec(mutation(), 0..4)) {
        mutations.into_iter().for_each(|mutation| mutation.apply(&mut packet));
        read_if_accepted(&packet);
    }

    #[test]
    fn random_bytes_do_not_panic(bytes in vec(any::<u8>(), 0..2 * MAX_SWIM_PACKET)) {
        read_if_accepted(&bytes);
    }
}

#[test]
fn packet_outside_protocol_limits_is_malformed() {
    assert!(Contents::read(&packet(GOSSIP, 0, &[(3, 0, 1); 34])).is_ok(), "360 bytes");
    for (problem, packet) in [
        ("an unknown message", packet(GOSSIP + 1, 0, &[])),
        ("a Down", packet(GOSSIP, 0, &[(3, 0, 2)])),
        ("the incarnation of the author", packet(GOSSIP, LAST_INCARNATION + 1, &[])),
        ("the incarnation of a member", packet(GOSSIP, 0, &[(3, LAST_INCARNATION + 1, 0)])),
        ("too long", packet(GOSSIP, 0, &[(3, 0, 1); 35])),
    ] {
        assert!(Contents::read(&packet).is_err(), "{problem}");
    }
}
