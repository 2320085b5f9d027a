//! The failure detector's datagram bodies: Swim, Probe, ProbeAck and Relay.

use bincode::{BorrowDecode, Encode};

use super::Body;
use crate::types::{Incarnation, ProbeToken, ShortId, SwimMessage};

/// The maximum size of a foca packet, chosen to fit the minimum MTU even when relayed.
pub(crate) const MAX_SWIM_PACKET: usize = 360;

impl Body<'_> {
    /// Returns the SWIM message of a Swim body.
    pub(crate) fn swim(&self) -> Option<SwimMessage> {
        let Self::Swim(packet) = self else { return None };
        SwimMessage::from_u8(*packet.first()?)
    }
}

/// A liveness probe sent by the verifier.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, BorrowDecode)]
#[bincode(crate = "crate::wire::codec")]
pub(crate) struct Probe {
    pub(crate) token: ProbeToken,
    /// The incarnation at which the sender considers the receiver suspect or down, if any. The
    /// receiver refutes that status before replying.
    pub(crate) to_exceed: Option<Incarnation>,
}

/// Answers a [`Probe`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, BorrowDecode)]
#[bincode(crate = "crate::wire::codec")]
pub(crate) struct ProbeAck {
    pub(crate) token: ProbeToken,
    /// The responder's incarnation. It is needed here because a relayed datagram's Sender section
    /// describes the relay.
    pub(crate) incarnation: Incarnation,
}

/// A message that may travel directly or through a relay.
#[derive(Clone, Debug, PartialEq, Eq, Encode, BorrowDecode)]
#[bincode(crate = "crate::wire::codec")]
pub(crate) enum DetectorMessage {
    /// An unmodified foca packet.
    Swim(Box<[u8]>),
    Probe(Probe),
    ProbeAck(ProbeAck),
}

/// A message on its way to or from a relay.
#[derive(Clone, Debug, PartialEq, Eq, Encode, BorrowDecode)]
#[bincode(crate = "crate::wire::codec")]
pub(crate) enum Relay {
    /// Asks the relay to forward the message to the given member.
    To(ShortId, DetectorMessage),
    /// A message that the relay has forwarded from the given member.
    From(ShortId, DetectorMessage),
    /// Like `To`, but also asks the relay to probe the member's host.
    ToSuspect(ShortId, Probe),
    /// Answers `ToSuspect`: the given member's host has accepted the relay's probe.
    HostAnswered(ShortId, ProbeToken),
}

impl Relay {
    /// Returns whether the message still fits a datagram when a relay with a longer name forwards
    /// it.
    pub(crate) fn is_valid(&self) -> bool {
        let (Self::To(_, message) | Self::From(_, message)) = self else { return true };
        match message {
            DetectorMessage::Swim(packet) => packet.len() <= MAX_SWIM_PACKET,
            DetectorMessage::Probe(_) | DetectorMessage::ProbeAck(_) => true,
        }
    }
}
