//! Whether a node knows enough of its cluster to answer for it.

use std::net::SocketAddr;

use super::numbered;

numbered! {
    /// What a node knows of its cluster.
    #[derive(Default)]
    pub enum NodeState {
        /// The node has reason to expect members, and is not one of them yet. It may also have been refused, or have lost its
        /// name to another process.
        #[default]
        Joining = 0 "joining",
        /// The node has never had a peer and expects none: it has no seeds, they name nobody else, or no node runs at
        /// their addresses. `require_seeds` accepts less evidence.
        First = 1 "first",
        /// The node is a member. It stays joined if all its peers leave, or if their processes are seen to exit.
        Joined = 2 "joined",
        /// Members are unreachable, and nobody answers the node.
        CutOff = 3 "cut_off",
    }
}

impl NodeState {
    /// Returns whether the node has become a member. It may be cut off at present.
    pub const fn has_joined(self) -> bool {
        matches!(self, Self::Joined | Self::CutOff)
    }
}

/// Why a node is not ready: it is [joining](NodeState::Joining), or has stopped. The text says what to check.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum NotReady {
    /// A seed has not been resolved, so other nodes may exist.
    #[error("the seeds have not been resolved: check DNS")]
    SeedsUnresolved,
    /// The seeds name other nodes, and none of them has let this node in yet.
    #[error("the seeds name other nodes, and none of them has answered yet")]
    SeedsSilent,
    /// A process accepts TCP connections at this seed address, but does not answer the handshake.
    #[error(
        "a node runs at the seed {0} but does not answer: check the cookie, the cluster name, encryption and the UDP port"
    )]
    SeedIgnoresNode(SocketAddr),
    /// The previous process of this node had peers, which may still find it.
    #[error("the node had peers before its restart, and waits for them")]
    FormerPeers,
    /// A node has refused this one, or another process has its name.
    #[error("the cluster refuses this node: the log has the reason")]
    Refused,
    /// The node is leaving the cluster, or has stopped.
    #[error("the node is leaving the cluster, or has stopped")]
    Stopped,
}
