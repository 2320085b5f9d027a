//! Tests that foca tracks a group of at most 256 members. The harness checks that foca's member
//! list matches the group.

use std::net::SocketAddr;
use std::ops::Range;

use super::boundary_checks::foca_packet;
use super::network::setup::{addr, secs, session};
use super::network::{Datagram, Fate, Network};
use crate::detector::swim::Contents;
use crate::types::Status;
use crate::wire::{Body, Kind, Update, write_updates};
use crate::{Command, Endpoints, Identity, MemberState, SwimMessage};

/// A node that ends up outside node 1's group when the group splits, because the two nodes' name
/// hashes differ in the first bit.
const OUTSIDER: u8 = 2;

/// Returns the identity of a fake member that has no running process.
fn assumed(number: u16) -> Identity {
    let [high, low] = number.to_be_bytes();
    let endpoints = Endpoints::one(SocketAddr::from(([10, 1, high, low], 4747)));
    let name = format!("m{number}@host").parse().expect("the name is valid");
    Identity { name, session: session(0), endpoints }
}

/// Returns a cluster of node 1 and the outsider. Sync datagrams are dropped, so the outsider never
/// learns about node 1's fake members.
fn pair() -> Network {
    let mut net = Network::checked();
    net.start(1);
    net.start(OUTSIDER);
    net.connect(OUTSIDER, 1);
    net.run_for(secs(6));
    net.intercept_kind(Kind::Sync, || Fate::Lost);
    net
}

fn assume(net: &mut Network, numbers: Range<u16>) {
    net.command(1, Command::Assume(numbers.map(assumed).collect()));
}

/// Makes the outsider report to node 1 that the given members have left.
fn leave(net: &mut Network, numbers: Range<u16>) {
    for Identity { name, session, endpoints } in numbers.map(assumed) {
        let update = Update::new(name, session, endpoints, Status::new(MemberState::Left, 0));
        let body = write_updates(&[update]);
        net.forge(OUTSIDER, 1, &Body::Updates(body.into()));
    }
}

/// Returns the length in bits of the hash prefix shared by node 1's group, and the number of peers
/// in that group.
fn group(net: &Network) -> (u32, usize) {
    let swim = &net.node(1).components.swim;
    (swim.group_bits(), swim.members().len())
}

#[test]
fn group_splits_above_256_members_and_merges_again() {
    let mut net = pair();
    assume(&mut net, 0..255);
    assert_eq!(group(&net), (0, 256));
    assume(&mut net, 255..256);
    let (bits, members) = group(&net);
    assert!(bits == 1 && (100..156).contains(&members), "{bits} bits, {members} members");
    assume(&mut net, 256..700);
    assert_eq!(group(&net).0, 2);

    leave(&mut net, 192..700);
    assert_eq!(group(&net).0, 1, "193 members are too many, or the group would soon split again");
    leave(&mut net, 150..192);
    assert_eq!(group(&net), (0, 151));
}

#[test]
fn ping_from_outside_the_group_is_answered() {
    let mut net = pair();
    assume(&mut net, 0..300);
    let outsider = net.node(OUTSIDER).local.short_id();
    let members = net.node(1).components.swim.members();
    assert!(members.iter().all(|(id, _)| *id != outsider));

    let since = net.sent.len();
    net.run_for(secs(6));
    let mut pings = Vec::new();
    let mut acks = Vec::new();
    for Datagram { from, to, bytes, .. } in &net.sent[since..] {
        let Some(packet) = foca_packet(bytes) else { continue };
        if *from == addr(OUTSIDER) && packet[0] == SwimMessage::Ping as u8 {
            pings.push(packet[1]);
        }
        if *to == addr(OUTSIDER) {
            acks.extend(
                Contents::read(&packet).expect("well formed").ack.map(|(_, number)| number),
            );
        }
    }
    assert!(pings.len() >= 2 && acks == pings, "Pings {pings:?}, Acks {acks:?}");
    assert_eq!(net.state(OUTSIDER, 1), MemberState::Alive);
}
