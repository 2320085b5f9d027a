//! The bodies of the join handshake, and the Notice about a name conflict.

use std::net::SocketAddr;

use bincode::{BorrowDecode, Encode};

use crate::{Endpoints, NodeName, Session, VersionRange};

/// Chosen by who says Hello, echoed by who answers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Encode, BorrowDecode)]
#[bincode(crate = "crate::wire::codec")]
pub(crate) struct Nonce(pub(crate) u64);

/// The bytes that a newcomer must echo to prove that it receives at its address.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Encode, BorrowDecode)]
#[bincode(crate = "crate::wire::codec")]
pub(crate) struct Challenge(pub(crate) [u8; 16]);

/// "Who is there?"
#[derive(Clone, Debug, PartialEq, Eq, Encode, BorrowDecode)]
#[bincode(crate = "crate::wire::codec")]
pub(crate) struct Hello {
    pub(crate) versions: VersionRange,
    pub(crate) nonce: Nonce,
    /// The address that was dialled.
    pub(crate) to: SocketAddr,
    /// The name of the node that the caller looks for, if no other will do.
    pub(crate) wanted_name: Option<NodeName>,
    /// The time of day, in Unix milliseconds: an old Hello may be a replay.
    pub(crate) sent_at: u64,
}

/// "It is me; prove that you are where you say."
#[derive(Clone, Debug, PartialEq, Eq, Encode, BorrowDecode)]
#[bincode(crate = "crate::wire::codec")]
pub(crate) struct HelloAck {
    pub(crate) nonce: Nonce,
    pub(crate) versions: VersionRange,
    /// The source address of the Hello.
    pub(crate) observed: SocketAddr,
    pub(crate) challenge: Challenge,
    /// The newest session of the asker's name that the answerer knows.
    pub(crate) known_session: Option<Session>,
    /// The port of the node that is looked for, if it lives on the same host.
    pub(crate) sibling_port: Option<u16>,
}

/// "Here is your challenge; let me in."
#[derive(Clone, Debug, PartialEq, Eq, Encode, BorrowDecode)]
#[bincode(crate = "crate::wire::codec")]
pub(crate) struct Proof {
    pub(crate) nonce: Nonce,
    pub(crate) challenge: Challenge,
    pub(crate) versions: VersionRange,
    /// The address that was dialled.
    pub(crate) to: SocketAddr,
}

/// "You are in."
#[derive(Clone, Debug, PartialEq, Eq, Encode, BorrowDecode)]
#[bincode(crate = "crate::wire::codec")]
pub(crate) struct Welcome {
    pub(crate) nonce: Nonce,
    /// Whether the sender is ready.
    pub(crate) is_ready: bool,
    pub(crate) rejection: Option<SeedRejection>,
}

/// A seed that has rejected the sender of a Welcome, or one of its peers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, BorrowDecode)]
#[bincode(crate = "crate::wire::codec")]
pub(crate) struct SeedRejection {
    pub(crate) seed: SocketAddr,
    /// For how many more seconds the rejection counts.
    pub(crate) seconds: u8,
}

/// A refusal, as it travels. Either side may refuse. A node believes a newcomer that returns its `challenge`, and
/// a node that it dialled if that returns its `nonce`.
#[derive(Clone, Debug, PartialEq, Eq, Encode, BorrowDecode)]
#[bincode(crate = "crate::wire::codec")]
pub(crate) struct RefusalBody {
    pub(crate) nonce: Nonce,
    pub(crate) challenge: Challenge,
    pub(crate) code: u8,
    pub(crate) versions: VersionRange,
    /// Whatever address the reason speaks of.
    pub(crate) addr: Option<SocketAddr>,
}

/// The codes of refusals, as in protocol.md.
impl RefusalBody {
    pub(crate) const VERSION: u8 = 1;
    pub(crate) const NAME_KIND: u8 = 2;
    pub(crate) const NAME_CONFLICT: u8 = 3;
    pub(crate) const SESSION_TOO_FAR: u8 = 4;
    pub(crate) const FULL: u8 = 6;
    pub(crate) const REVOKED_KEY: u8 = 7;
}

/// A fact about the receiver's own name.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, BorrowDecode)]
#[bincode(crate = "crate::wire::codec")]
pub(crate) enum Notice {
    /// A newer session of your name was here and is gone: go above it.
    Superseded { session: Session },
    /// A newer session of your name is held up, at one of these addresses: if it answers you, give way; else go
    /// above it.
    Conflict { session: Session, holder: Endpoints },
    /// Another process wanted your name, and was refused or has to give way.
    Claimed { claimant: SocketAddr },
}
