//! The bodies of the join handshake, and the Notice about a name conflict.

use std::net::SocketAddr;

use bincode::{BorrowDecode, Encode};

use crate::{Endpoints, NodeName, Session, VersionRange};

/// A random value chosen by the handshake's initiator and echoed in each reply.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Encode, BorrowDecode)]
#[bincode(crate = "crate::wire::codec")]
pub(crate) struct Nonce(pub(crate) u64);

/// Bytes that a joining node must echo to prove that it can receive at its address.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Encode, BorrowDecode)]
#[bincode(crate = "crate::wire::codec")]
pub(crate) struct Challenge(pub(crate) [u8; 16]);

/// Asks whether any node of the cluster is at an address. A RedialAck returns the nonce.
///
/// Neither datagram names its sender, so their sizes do not depend on the names.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, BorrowDecode)]
#[bincode(crate = "crate::wire::codec")]
pub(crate) struct Redial {
    pub(crate) nonce: Nonce,
    /// The send time in Unix milliseconds, big endian, used to recognize possible replays.
    pub(crate) sent_at: [u8; 8],
}

/// The first handshake message, sent by the initiator.
#[derive(Clone, Debug, PartialEq, Eq, Encode, BorrowDecode)]
#[bincode(crate = "crate::wire::codec")]
pub(crate) struct Hello {
    pub(crate) versions: VersionRange,
    pub(crate) nonce: Nonce,
    /// The address that was dialled.
    pub(crate) to: SocketAddr,
    /// The name of the node to connect to, or `None` if any node will do.
    pub(crate) wanted_name: Option<NodeName>,
    /// The send time in Unix milliseconds, used to recognize possible replays.
    pub(crate) sent_at: u64,
}

/// The reply to a [`Hello`]. It challenges the initiator to prove that it can receive datagrams at
/// its address.
#[derive(Clone, Debug, PartialEq, Eq, Encode, BorrowDecode)]
#[bincode(crate = "crate::wire::codec")]
pub(crate) struct HelloAck {
    pub(crate) nonce: Nonce,
    pub(crate) versions: VersionRange,
    /// The source address of the Hello.
    pub(crate) observed: SocketAddr,
    pub(crate) challenge: Challenge,
    /// The newest session that the responder knows for the initiator's name.
    pub(crate) known_session: Option<Session>,
    /// The port of the node named in `Hello::wanted_name`, if it runs on the responder's host.
    pub(crate) sibling_port: Option<u16>,
}

/// Echoes the challenge from a [`HelloAck`] and asks to join.
#[derive(Clone, Debug, PartialEq, Eq, Encode, BorrowDecode)]
#[bincode(crate = "crate::wire::codec")]
pub(crate) struct Proof {
    pub(crate) nonce: Nonce,
    pub(crate) challenge: Challenge,
    pub(crate) versions: VersionRange,
    /// The address that was dialled.
    pub(crate) to: SocketAddr,
}

/// Accepts a [`Proof`], completing the handshake.
#[derive(Clone, Debug, PartialEq, Eq, Encode, BorrowDecode)]
#[bincode(crate = "crate::wire::codec")]
pub(crate) struct Welcome {
    pub(crate) nonce: Nonce,
    /// Whether the sender is ready.
    pub(crate) is_ready: bool,
    pub(crate) rejection: Option<SeedRejection>,
}

/// Reports that a seed has rejected either the sender of the [`Welcome`] or one of the sender's
/// peers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, BorrowDecode)]
#[bincode(crate = "crate::wire::codec")]
pub(crate) struct SeedRejection {
    pub(crate) seed: SocketAddr,
    /// The number of seconds until the rejection expires.
    pub(crate) seconds: u8,
}

/// A handshake refusal, which either side may send.
#[derive(Clone, Debug, PartialEq, Eq, Encode, BorrowDecode)]
#[bincode(crate = "crate::wire::codec")]
pub(crate) struct RefusalBody {
    pub(crate) step: RefusedStep,
    /// The reason. It is a number and not an enum, so that a node can report a reason that only a
    /// later release knows.
    pub(crate) code: u8,
    pub(crate) versions: VersionRange,
    /// The address of the node that holds the name, in a name conflict.
    pub(crate) holder: Option<SocketAddr>,
}

/// The message that a refusal answers. Echoing its random value ties the refusal to one handshake.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, BorrowDecode)]
#[bincode(crate = "crate::wire::codec")]
pub(crate) enum RefusedStep {
    /// The responder refuses the [`Hello`] or [`Proof`] with this nonce.
    Dial(Nonce),
    /// The initiator refuses the [`HelloAck`] with this challenge.
    HelloAck(Challenge),
}

/// Refusal codes, as specified in protocol.md.
impl RefusalBody {
    pub(crate) const VERSION: u8 = 1;
    pub(crate) const NAME_CONFLICT: u8 = 3;
    pub(crate) const SESSION_TOO_FAR: u8 = 4;
    pub(crate) const FULL: u8 = 6;
    pub(crate) const REVOKED_KEY: u8 = 7;
}

/// A notification that another process has used or claimed the receiver's name.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, BorrowDecode)]
#[bincode(crate = "crate::wire::codec")]
pub(crate) enum Notice {
    /// A newer session used the name but is no longer up. The receiver should switch to an even
    /// newer session.
    Superseded { session: Session },
    /// A newer session is believed to be running at `holder`. If the holder answers, the receiver
    /// should give up the name. Otherwise, the receiver should switch to an even newer session.
    Conflict { session: Session, holder: Endpoints },
    /// Another process claimed the name. That process has been refused or must give up the name.
    Claimed { claimant: SocketAddr },
}
