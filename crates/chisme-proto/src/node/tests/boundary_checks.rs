//! Checks that foca is only used as documented. Any test that uses the harness fails if:
//!
//! - foca reads a packet that no foca instance wrote, or that didn't arrive with the current input;
//! - a node sends a Swim body that no foca instance wrote, directly or through a relay;
//! - foca receives a timer that it didn't request, or receives one twice;
//! - foca reports an error;
//! - after an input, foca's member list differs from the group's live members in the member table.

use std::collections::{BTreeMap, BTreeSet};

use super::network::Observer;
use crate::detector::swim::inspection::{Crossing, FocaTimer};
use crate::wire::tests::golden::{hex, ring};
use crate::wire::{self, Body, DetectorMessage, Kind, Relay, envelope};
use crate::{Instant, Node, SwimMessage};

#[derive(Default)]
pub(super) struct Boundary {
    /// Every packet written by any foca instance.
    written: BTreeSet<Box<[u8]>>,
    /// Each node's pending foca timers, with the time they were requested.
    pending: BTreeMap<u8, Vec<(FocaTimer, Instant)>>,
    pub(super) exercised: Exercised,
}

/// Tracks which interactions with foca a test has covered.
#[derive(Debug, Default)]
pub(super) struct Exercised {
    pub(super) instances: usize,
    pub(super) messages_read: BTreeSet<SwimMessage>,
    pub(super) timers_delivered: BTreeSet<&'static str>,
    /// The number of packets that reached foca through a Relay datagram.
    pub(super) relayed_packets: usize,
}

impl Observer for Boundary {
    fn check_input(&mut self, n: u8, node: &mut Node, datagram: Option<&[u8]>, now: Instant) {
        let pending = self.pending.entry(n).or_default();
        for crossing in node.components.swim.take_crossings() {
            match crossing {
                Crossing::Started => {
                    pending.clear();
                    self.exercised.instances += 1;
                }
                Crossing::Wrote(packet) => _ = self.written.insert(packet),
                Crossing::Read(packet) => {
                    assert!(
                        self.written.contains(&packet),
                        "node {n} at {now:?}: no foca wrote {}",
                        hex(&packet)
                    );
                    let arrived = datagram.and_then(foca_packet);
                    assert!(
                        arrived.as_ref() == Some(&packet),
                        "node {n} at {now:?}: {} did not arrive",
                        hex(&packet)
                    );
                    self.exercised.messages_read.extend(SwimMessage::from_u8(packet[0]));
                    let is_relayed = datagram.is_some_and(|bytes| bytes[1] == Kind::Relay as u8);
                    self.exercised.relayed_packets += usize::from(is_relayed);
                }
                Crossing::RequestedTimer(timer) => pending.push((timer, now)),
                Crossing::DeliveredTimer(timer) => {
                    // Remove the newest of several identical timers, so that later deliveries can't
                    // mask a lost timer.
                    let index = pending.iter().rposition(|(requested, _)| *requested == timer);
                    let index = index.unwrap_or_else(|| {
                        panic!("node {n} at {now:?}: foca did not request {timer:?}")
                    });
                    pending.remove(index);
                    self.exercised.timers_delivered.insert(name_of(&timer));
                }
            }
        }
        assert_eq!(node.counters.swim_errors, 0, "node {n} at {now:?}: foca reported errors");
        check_members(node, now);
    }

    /// Asserts that any foca packet in an outgoing datagram was really written by foca.
    fn check_sent(&self, datagram: &[u8]) {
        if let Some(packet) = foca_packet(datagram) {
            assert!(self.written.contains(&packet), "no foca wrote {}", hex(&packet));
        }
    }
}

impl Boundary {
    /// Returns node `n`'s foca timers that were requested earlier than `before` and never
    /// delivered. The node must have at least one peer, because foca otherwise invalidates its
    /// timers.
    pub(super) fn undelivered(&self, n: u8, before: Instant) -> Vec<&(FocaTimer, Instant)> {
        let pending = self.pending[&n].iter();
        let present = pending.clone().rev().find_map(|(timer, _)| match timer {
            FocaTimer::ProbeRandomMember(token) => Some(*token),
            _ => None,
        });
        assert!(present.is_some(), "the foca of node {n} does not probe");
        let valid =
            pending.filter(|(timer, _)| token_of(timer).is_none() || token_of(timer) == present);
        valid.filter(|(_, requested)| *requested < before).collect()
    }
}

fn check_members(node: &Node, now: Instant) {
    let swim = &node.components.swim;
    let own_prefix = node.local.short_id().hash_prefix();
    let mut in_table = Vec::new();
    for member in node.members.iter() {
        let common_bits = (member.short_id().hash_prefix() ^ own_prefix).leading_zeros();
        if member.is_up() && common_bits >= swim.group_bits() {
            in_table.push((member.short_id(), member.status));
        }
    }
    let mut in_foca = swim.members();
    in_foca.sort_by_key(|(id, _)| *id);
    in_table.sort_by_key(|(id, _)| *id);
    assert_eq!(in_foca, in_table, "{} at {now:?}: foca and the member table", node.name());
}

/// Returns a timer's token. foca changes the token when it loses its last member, which invalidates
/// older timers.
const fn token_of(timer: &FocaTimer) -> Option<u8> {
    match timer {
        FocaTimer::ProbeRandomMember(token)
        | FocaTimer::SendIndirectProbe { token, .. }
        | FocaTimer::ChangeSuspectToDown { token, .. }
        | FocaTimer::PeriodicAnnounce(token)
        | FocaTimer::PeriodicAnnounceDown(token)
        | FocaTimer::PeriodicGossip(token) => Some(*token),
        FocaTimer::RemoveDown(_) => None,
    }
}

const fn name_of(timer: &FocaTimer) -> &'static str {
    match timer {
        FocaTimer::ProbeRandomMember(_) => "ProbeRandomMember",
        FocaTimer::SendIndirectProbe { .. } => "SendIndirectProbe",
        FocaTimer::ChangeSuspectToDown { .. } => "ChangeSuspectToDown",
        FocaTimer::RemoveDown(_) => "RemoveDown",
        _ => "a periodic timer",
    }
}

/// Returns the foca packet in a Swim or Relay datagram.
pub(super) fn foca_packet(datagram: &[u8]) -> Option<Box<[u8]>> {
    match open_body(datagram)? {
        Body::Swim(packet) => Some(packet.into()),
        Body::Relay(
            Relay::To(_, DetectorMessage::Swim(packet))
            | Relay::From(_, DetectorMessage::Swim(packet)),
        ) => Some(packet),
        _ => None,
    }
}

/// Returns the body of a Swim or Relay datagram, or `None` for other kinds.
pub(super) fn open_body(datagram: &[u8]) -> Option<Body<'static>> {
    let kind =
        Kind::from_u8(datagram[1]).filter(|kind| matches!(kind, Kind::Swim | Kind::Relay))?;
    let mut plain = Vec::new();
    let opened = envelope::open(&ring(), datagram, &mut plain).expect("authentic");
    match wire::parse(kind, opened.body).expect("well formed").body {
        Body::Swim(packet) => Some(Body::Swim(packet.into_owned().into())),
        Body::Relay(relay) => Some(Body::Relay(relay)),
        _ => None,
    }
}
