//! The bodies of the failure detector: Swim, Probe, ProbeAck and Relay.

use bincode::{BorrowDecode, Encode};

use crate::types::{Incarnation, ProbeToken, ShortId, numbered};

/// The longest packet that foca writes or reads. It fits the shortest datagram, also through a relay.
pub(crate) const MAX_SWIM_PACKET: usize = 360;

numbered! {
    /// The first byte of a foca packet, which is the body of a datagram of [`Kind::Swim`](crate::Kind::Swim).
    #[non_exhaustive]
    pub enum SwimMessage {
        /// Probes a member.
        Ping = 0 "ping",
        /// Answers a Ping.
        Ack = 1 "ack",
        /// Asks a relay to ping a member.
        PingReq = 2 "ping_req",
        /// Pings a member for another node.
        IndirectPing = 3 "indirect_ping",
        /// Answers an IndirectPing.
        IndirectAck = 4 "indirect_ack",
        /// Passes that answer on to the node that asked the relay.
        ForwardedAck = 5 "forwarded_ack",
        /// Spreads suspicions and refutations.
        Gossip = 6 "gossip",
    }
}

/// A probe of the verifier.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, BorrowDecode)]
#[bincode(crate = "crate::wire::codec")]
pub(crate) struct Probe {
    pub(crate) token: ProbeToken,
    /// The incarnation in which the receiver is suspect or down. The receiver refutes that before it answers.
    pub(crate) to_exceed: Option<Incarnation>,
}

/// Answers a [`Probe`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, BorrowDecode)]
#[bincode(crate = "crate::wire::codec")]
pub(crate) struct ProbeAck {
    pub(crate) token: ProbeToken,
    /// The incarnation of the member that answers. Through a relay, the Sender section has that of the relay.
    pub(crate) incarnation: Incarnation,
}

/// A message that may travel directly or through a relay.
#[derive(Clone, Debug, PartialEq, Eq, Encode, BorrowDecode)]
#[bincode(crate = "crate::wire::codec")]
pub(crate) enum DetectorMessage {
    /// A packet, as foca wrote it.
    Swim(Box<[u8]>),
    Probe(Probe),
    ProbeAck(ProbeAck),
}

/// A message on one of its two legs through a relay.
#[derive(Clone, Debug, PartialEq, Eq, Encode, BorrowDecode)]
#[bincode(crate = "crate::wire::codec")]
pub(crate) enum Relay {
    /// The receiver forwards the message to this member.
    To(ShortId, DetectorMessage),
    /// The sender forwards the message of this member.
    From(ShortId, DetectorMessage),
}

impl Relay {
    /// Returns whether the message still fits a datagram when a relay with a longer name forwards it.
    pub(crate) fn is_valid(&self) -> bool {
        let (Self::To(_, message) | Self::From(_, message)) = self;
        match message {
            DetectorMessage::Swim(packet) => packet.len() <= MAX_SWIM_PACKET,
            DetectorMessage::Probe(_) | DetectorMessage::ProbeAck(_) => true,
        }
    }
}
