//! Datagram kinds and their bodies. The submodules declare fields in wire order.

use std::borrow::Cow;

use super::{Malformed, decode_all, encode};
use crate::types::numbered;
use anti_entropy::SyncBody;
use echo::{Echo, EchoReply, Introduction};
use handshake::{Hello, HelloAck, Nonce, Notice, Proof, Redial, RefusalBody, Welcome};
use hint::Hint;
use keys::KeysBody;
use lease::LeaseBody;
use leave::{Leaving, LeavingAck};
use probe::{DetectorMessage, Probe, ProbeAck, Relay};
use transfer::Item;

pub(super) mod anti_entropy;
pub(super) mod echo;
pub(super) mod handshake;
pub(super) mod hint;
pub(super) mod keys;
pub(super) mod lease;
pub(super) mod leave;
pub(super) mod probe;
pub(super) mod transfer;
pub(super) mod update;

numbered! {
    /// The kind of a datagram: its second byte. The formats of Hello to Refused are the same in
    /// every protocol version. The protocol specification (protocol.md) defines when each kind is
    /// sent.
    #[non_exhaustive]
    pub enum Kind {
        /// Starts the join handshake with an unknown address.
        Hello = 1 "hello",
        /// Answers a Hello with a challenge.
        HelloAck = 2 "hello_ack",
        /// Answers a HelloAck by echoing its challenge, to prove that the initiator can receive at
        /// its address.
        Proof = 3 "proof",
        /// Accepts a Proof, making the initiator a member.
        Welcome = 4 "welcome",
        /// Refuses a Proof or a HelloAck.
        Refused = 5 "refused",
        /// Carries a foca packet with one SWIM message: see [`SwimMessage`](crate::SwimMessage).
        Swim = 6 "swim",
        /// Checks that a process is reachable at an address.
        Echo = 7 "echo",
        /// Answers an Echo.
        EchoReply = 8 "echo_reply",
        /// Announces that the sender is leaving.
        Leaving = 9 "leaving",
        /// Acknowledges a Leaving.
        LeavingAck = 10 "leaving_ack",
        /// Gives the receiver an address for a member that the receiver cannot reach.
        Introduce = 11 "introduce",
        /// Notifies a process that another process has used or claimed its name.
        Notice = 12 "notice",
        /// Opens a lifeline, a TCP connection that detects when a peer's process exits. Sent over
        /// that connection.
        Lifeline = 13 "lifeline",
        /// Changes or reports a member's keys.
        Keys = 14 "keys",
        /// Carries records and messages, and requests for them.
        Transfer = 15 "transfer",
        /// Probes a member to verify that it is alive.
        Probe = 16 "probe",
        /// Answers a Probe.
        ProbeAck = 17 "probe_ack",
        /// Carries a foca packet, a Probe or a ProbeAck through a relay.
        Relay = 18 "relay",
        /// Broadcasts that members came up, moved, failed or left.
        Updates = 19 "updates",
        /// Requests, grants or releases a vote, for leader election and key ownership.
        Lease = 20 "lease",
        /// Checks whether a node is at the address of a missing member.
        Redial = 21 "redial",
        /// Answers a Redial.
        RedialAck = 22 "redial_ack",
        /// Broadcasts that the path to a member is worth testing.
        Hint = 23 "hint",
        /// Compares views for anti-entropy.
        Sync = 0x40 "sync",
    }
}

impl Kind {
    /// Returns the kind that this byte of a datagram stands for, if any.
    pub const fn decode(byte: u8) -> Option<Self> {
        Self::from_u8(byte)
    }
}

impl Kind {
    /// Returns whether this kind has the same format in every protocol version.
    pub(crate) const fn is_frozen(self) -> bool {
        matches!(self, Self::Hello | Self::HelloAck | Self::Proof | Self::Welcome | Self::Refused)
    }

    /// Returns whether datagrams of this kind have no Sender section.
    pub(crate) const fn is_anonymous(self) -> bool {
        matches!(self, Self::Redial | Self::RedialAck)
    }
}

/// The kind-specific payload of a datagram.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Body<'a> {
    Hello(Hello),
    HelloAck(HelloAck),
    Proof(Proof),
    Welcome(Welcome),
    Refused(RefusalBody),
    /// An unmodified foca packet.
    Swim(Cow<'a, [u8]>),
    Probe(Probe),
    ProbeAck(ProbeAck),
    Relay(Relay),
    /// Pre-encoded updates, so that a broadcast is encoded only once. Decoded by
    /// [`update::parse_updates`].
    Updates(Cow<'a, [u8]>),
    Echo(Echo),
    EchoReply(EchoReply),
    Leaving(Leaving),
    LeavingAck(LeavingAck),
    Introduce(Introduction),
    Notice(Notice),
    Lifeline,
    Keys(KeysBody),
    Transfer(Vec<Item>),
    Lease(LeaseBody),
    Redial(Redial),
    RedialAck(Nonce),
    Hint(Hint),
    Sync(SyncBody),
}

impl From<DetectorMessage> for Body<'_> {
    fn from(message: DetectorMessage) -> Self {
        match message {
            DetectorMessage::Swim(packet) => Self::Swim(packet.into_vec().into()),
            DetectorMessage::Probe(probe) => Self::Probe(probe),
            DetectorMessage::ProbeAck(ack) => Self::ProbeAck(ack),
        }
    }
}

impl<'a> Body<'a> {
    pub(crate) const fn kind(&self) -> Kind {
        match self {
            Self::Hello(_) => Kind::Hello,
            Self::HelloAck(_) => Kind::HelloAck,
            Self::Proof(_) => Kind::Proof,
            Self::Welcome(_) => Kind::Welcome,
            Self::Refused(_) => Kind::Refused,
            Self::Swim(_) => Kind::Swim,
            Self::Probe(_) => Kind::Probe,
            Self::ProbeAck(_) => Kind::ProbeAck,
            Self::Relay(_) => Kind::Relay,
            Self::Updates(_) => Kind::Updates,
            Self::Echo(_) => Kind::Echo,
            Self::EchoReply(_) => Kind::EchoReply,
            Self::Leaving(_) => Kind::Leaving,
            Self::LeavingAck(_) => Kind::LeavingAck,
            Self::Introduce(_) => Kind::Introduce,
            Self::Notice(_) => Kind::Notice,
            Self::Lifeline => Kind::Lifeline,
            Self::Keys(_) => Kind::Keys,
            Self::Transfer(_) => Kind::Transfer,
            Self::Lease(_) => Kind::Lease,
            Self::Redial(_) => Kind::Redial,
            Self::RedialAck(_) => Kind::RedialAck,
            Self::Hint(_) => Kind::Hint,
            Self::Sync(_) => Kind::Sync,
        }
    }

    pub(super) fn encode(&self, out: &mut Vec<u8>) {
        match self {
            Self::Hello(hello) => encode(hello, out),
            Self::HelloAck(ack) => encode(ack, out),
            Self::Proof(proof) => encode(proof, out),
            Self::Welcome(welcome) => encode(welcome, out),
            Self::Refused(refusal) => encode(refusal, out),
            Self::Swim(bytes) | Self::Updates(bytes) => out.extend_from_slice(bytes),
            Self::Probe(probe) => encode(probe, out),
            Self::ProbeAck(ack) => encode(ack, out),
            Self::Relay(relay) => encode(relay, out),
            Self::Echo(echo) => encode(echo, out),
            Self::EchoReply(reply) => encode(reply, out),
            Self::Leaving(leaving) => encode(leaving, out),
            Self::LeavingAck(ack) => encode(ack, out),
            Self::Lifeline => {}
            Self::Introduce(introduction) => encode(introduction, out),
            Self::Notice(notice) => encode(notice, out),
            Self::Keys(body) => encode(body, out),
            Self::Transfer(items) => encode(items, out),
            Self::Lease(body) => encode(body, out),
            Self::Redial(redial) => encode(redial, out),
            Self::RedialAck(nonce) => encode(nonce, out),
            Self::Hint(hint) => encode(hint, out),
            Self::Sync(body) => encode(body, out),
        }
    }

    pub(super) fn parse(kind: Kind, payload: &'a [u8]) -> Result<Self, Malformed> {
        let body = match kind {
            Kind::Hello => Self::Hello(decode_all(payload)?),
            Kind::HelloAck => Self::HelloAck(decode_all(payload)?),
            Kind::Proof => Self::Proof(decode_all(payload)?),
            Kind::Welcome => Self::Welcome(decode_all(payload)?),
            Kind::Refused => Self::Refused(decode_all(payload)?),
            Kind::Swim => Self::Swim(payload.into()),
            Kind::Probe => Self::Probe(decode_all(payload)?),
            Kind::ProbeAck => Self::ProbeAck(decode_all(payload)?),
            Kind::Relay => Self::Relay(decode_all(payload)?),
            Kind::Updates => Self::Updates(payload.into()),
            Kind::Echo => Self::Echo(decode_all(payload)?),
            Kind::EchoReply => Self::EchoReply(decode_all(payload)?),
            Kind::Leaving => Self::Leaving(decode_all(payload)?),
            Kind::LeavingAck => Self::LeavingAck(decode_all(payload)?),
            Kind::Lifeline if payload.is_empty() => Self::Lifeline,
            Kind::Lifeline => return Err(Malformed),
            Kind::Introduce => Self::Introduce(decode_all(payload)?),
            Kind::Notice => Self::Notice(decode_all(payload)?),
            Kind::Keys => Self::Keys(decode_all(payload)?),
            Kind::Transfer => Self::Transfer(decode_all(payload)?),
            Kind::Lease => Self::Lease(decode_all(payload)?),
            Kind::Redial => Self::Redial(decode_all(payload)?),
            Kind::RedialAck => Self::RedialAck(decode_all(payload)?),
            Kind::Hint => Self::Hint(decode_all(payload)?),
            Kind::Sync => Self::Sync(decode_all(payload)?),
        };
        let is_valid = match &body {
            Self::Relay(relay) => relay.is_valid(),
            Self::Leaving(Leaving { last, .. })
            | Self::LeavingAck(LeavingAck::AlsoLeaving(last)) => last.is_valid(),
            Self::Transfer(items) => items.iter().all(Item::is_valid),
            Self::Lease(body) => body.is_valid(),
            Self::Sync(body) => body.is_valid(),
            _ => true,
        };
        if is_valid { Ok(body) } else { Err(Malformed) }
    }
}
