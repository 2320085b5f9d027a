//! Command results: contact reports, refusals and member key reports.

use std::fmt;
use std::net::SocketAddr;

use crate::types::IGNORES_HANDSHAKE;
use crate::{Greeting, KeyReport, NodeName, VersionRange};

/// The report about one address that was dialled.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ContactReport {
    /// The address.
    pub addr: SocketAddr,
    /// The result.
    pub result: ContactResult,
}

/// The finding for one seed address: the result of dialling it. The text names the possible causes.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum ContactResult {
    /// No dial of this seed address has ended yet. A `connect` request does not report this.
    Pending,
    /// The two nodes are now members of one cluster.
    Joined(NodeName),
    /// The contacted node was already a member.
    AlreadyKnown(NodeName),
    /// The address belongs to this node.
    Ourselves,
    /// A node other than the expected one answered, so this node did not join it.
    OtherNode(NodeName),
    /// One of the two nodes refused the other.
    Refused(Refusal),
    /// The address is outside the allowed networks.
    NotAllowed,
    /// A `connect` request has not dialled the address, because it has too many addresses, or too
    /// many other requests are in progress.
    TooManyDials,
    /// There is no answer, and the TCP port was not probed: the node there has departed or has
    /// broken off the handshake, or the address cannot be dialled.
    NoAnswer,
    /// The handshake got no answer, and the host refuses TCP connections to the port.
    PortClosed,
    /// The handshake got no answer, and no node sends a greeting over TCP.
    NoGreeting,
    /// A node sends this greeting over TCP, but ignores the handshake.
    Ignored(Greeting),
}

impl ContactResult {
    /// Returns the result for an address that has not answered the handshake.
    pub(crate) const fn unanswered(port: SeedPort) -> Self {
        match port {
            SeedPort::Node(greeting) => Self::Ignored(greeting),
            SeedPort::Closed => Self::PortClosed,
            SeedPort::Silent => Self::NoGreeting,
        }
    }

    /// Returns whether the handshake has timed out.
    pub const fn is_unanswered(&self) -> bool {
        matches!(self, Self::NoAnswer | Self::PortClosed | Self::NoGreeting | Self::Ignored(_))
    }

    /// Returns whether the address leads to another member, new or already known.
    pub const fn is_member(&self) -> bool {
        matches!(self, Self::Joined(_) | Self::AlreadyKnown(_))
    }
}

impl fmt::Display for ContactResult {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Joined(name) => write!(f, "joined {name}"),
            Self::AlreadyKnown(name) => write!(f, "{name} is already a member"),
            Self::Ourselves => f.write_str("this node's own address"),
            Self::OtherNode(name) => {
                write!(f, "{name} answered instead of the requested node")
            }
            Self::Refused(reason) => write!(f, "refused: {reason}"),
            Self::NotAllowed => f.write_str("outside of the networks that this node allows"),
            Self::TooManyDials => f.write_str(
                "not dialled: too many addresses at once",
            ),
            Self::Pending => f.write_str("no result yet"),
            Self::NoAnswer => f.write_str("no answer: the node there has stopped, or is unreachable"),
            Self::PortClosed => f.write_str(
                "port closed: the port is wrong, no node is running there, or a firewall rejects it",
            ),
            Self::NoGreeting => f.write_str(
                "no chisme node responds: the host is down or frozen, a firewall or its allow list \
                 blocks this node, or another program has the port",
            ),
            Self::Ignored(_) => write!(f, "the node there {IGNORES_HANDSHAKE}"),
        }
    }
}

/// The result of a TCP connection attempt to a seed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SeedPort {
    /// A node has accepted the connection, and sent this greeting.
    Node(Greeting),
    /// The host is up and has refused the connection.
    Closed,
    /// The host did not answer, or the answer came from something other than a node, such as a
    /// proxy.
    Silent,
}

/// Why a node refuses to let another node join.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum Refusal {
    /// The two nodes have no protocol version in common.
    #[error("incompatible protocol versions: {by} speaks {theirs}, this node speaks {ours}")]
    #[non_exhaustive]
    Version {
        /// The other node.
        by: NodeName,
        /// The protocol versions that the other node supports.
        theirs: VersionRange,
        /// The protocol versions that this node supports.
        ours: VersionRange,
    },
    /// A live node already has the name.
    #[error(
        "the name {name} is taken by a live node at {holder}; choose another name or stop that node"
    )]
    #[non_exhaustive]
    NameConflict {
        /// The contested name.
        name: NodeName,
        /// The address of the node that holds the name.
        holder: SocketAddr,
    },
    /// The joining node's clock is more than ten years ahead.
    #[error(
        "the clock of {name} is more than ten years ahead of the cluster's: correct the clock and restart the node"
    )]
    #[non_exhaustive]
    SessionTooFar {
        /// The joining node.
        name: NodeName,
    },
    /// The cluster has reached `max_members`.
    #[error("the cluster is full: {by} has reached its member limit (max_members)")]
    #[non_exhaustive]
    Full {
        /// The node that refused.
        by: NodeName,
    },
    /// The joining node's cookie was revoked.
    #[error("{by} reports that this cookie was revoked: get the current cookie from a member")]
    #[non_exhaustive]
    RevokedKey {
        /// The node that refused.
        by: NodeName,
    },
    /// A reason that this version does not know.
    #[error("refused for a reason that this version does not know (code {code})")]
    Unknown {
        /// The code in the datagram.
        code: u8,
    },
}

/// The keys of one member.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct MemberKeys {
    /// The member.
    pub name: NodeName,
    /// None if it is down, or did not answer within 5 seconds.
    pub report: Option<KeyReport>,
}

/// Returns the entry of a member that has not reported its keys.
pub const fn unanswered_keys(name: NodeName) -> MemberKeys {
    MemberKeys { name, report: None }
}
