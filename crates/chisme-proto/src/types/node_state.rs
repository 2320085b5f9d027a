//! The join state of a node, the reasons why it is not ready, and the greeting that reports its
//! readiness over TCP.

use std::net::SocketAddr;

use super::numbered;

/// The finding for a node that answers only over TCP, with its possible causes.
pub(crate) const IGNORES_HANDSHAKE: &str = "is running, but does not accept this node. It probably \
    has a different cookie or cluster name. Otherwise, UDP is blocked (Docker needs \
    -p 4747:4747/udp too)";

numbered! {
    /// The state of a node in relation to its cluster.
    #[derive(Default)]
    #[non_exhaustive]
    pub enum NodeState {
        /// The node expects other members but has not joined them yet, or is still fetching their
        /// tags and services. A node is also in this state if it has been refused, or has lost its
        /// name to another process.
        #[default]
        Joining = 0 "joining",
        /// The node has never had a peer and does not expect one: it has no seeds, the seeds
        /// resolve to no other node, or no node is running at their addresses. With
        /// `require_seeds`, a silent address counts as unused only if another seed has sent a
        /// greeting.
        First = 1 "first",
        /// The node has joined a cluster. It stays in this state even if all of its peers leave or
        /// are known to have exited.
        Joined = 2 "joined",
        /// The node is isolated: it has lost contact with its peers, and none of them answers.
        CutOff = 3 "cut_off",
        /// The node is leaving the cluster, or has stopped.
        Stopped = 4 "stopped",
    }
}

impl NodeState {
    /// Returns whether the node has become a member. It may be cut off at present.
    pub const fn has_joined(self) -> bool {
        matches!(self, Self::Joined | Self::CutOff)
    }
}

/// Why a node is not ready: it is [joining](NodeState::Joining), or has stopped. The text says what
/// to check.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum NotReady {
    /// A seed has not been resolved, so other nodes may exist.
    #[error("the seeds have not been resolved: check DNS, or the seed file or command")]
    SeedsUnresolved,
    /// The seeds resolve to other nodes, but no ready node has admitted this one yet.
    #[error(
        "the seeds resolve to other nodes, but none of them has answered as a ready node yet: if this lasts, check the cookie and the firewall"
    )]
    SeedsSilent,
    /// The seed at this address sends a greeting over TCP, but does not answer the UDP handshake.
    #[error("the seed {0} {IGNORES_HANDSHAKE}")]
    SeedIgnoresNode(SocketAddr),
    /// The node had peers before it restarted, and is waiting for them to reconnect.
    #[error("the node had peers before its restart and is waiting for them to reconnect")]
    FormerPeers,
    /// The node has contacted a member, and is waiting for the member list and the members'
    /// records.
    #[error(
        "the node has met its cluster, and is fetching the members with their tags and services"
    )]
    Syncing,
    /// Another node has refused to admit this node, or another process holds this node's name.
    #[error("the cluster refuses this node: see the log for the reason")]
    Refused,
    /// The node is leaving the cluster, or has stopped.
    #[error("the node is leaving the cluster, or has stopped")]
    Stopped,
}

/// A node's first bytes on a TCP connection. A proxy may accept a connection, but only a node sends
/// these. They are not authenticated.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Greeting {
    /// The node is ready, or is waiting only for its former peers or for the initial sync.
    Ready,
    /// The node has just started, and is still trying its seeds.
    Starting,
    /// The node is not ready for another reason, for example because a seed rejects it.
    Stuck,
}

impl Greeting {
    /// The length of each greeting in bytes.
    pub const LEN: usize = 13;

    /// Returns the bytes on the wire.
    pub const fn to_bytes(self) -> &'static [u8; Self::LEN] {
        match self {
            Self::Ready => b"chisme ready\n",
            Self::Starting => b"chisme start\n",
            Self::Stuck => b"chisme stuck\n",
        }
    }

    /// Parses a greeting. Returns none for the bytes of another program.
    pub fn from_bytes(bytes: &[u8; Self::LEN]) -> Option<Self> {
        [Self::Ready, Self::Starting, Self::Stuck].into_iter().find(|one| one.to_bytes() == bytes)
    }
}
