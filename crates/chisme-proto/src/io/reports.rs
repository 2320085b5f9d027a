//! The reports that answer commands: the result of each contact, refusals, and the keys of members.

use std::fmt;
use std::net::SocketAddr;

use crate::{KeyReport, NameKind, NodeName, VersionRange};

/// The report about one address that was dialled.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ContactReport {
    /// The address.
    pub addr: SocketAddr,
    /// The result.
    pub result: ContactResult,
}

/// The result of dialling one address.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum ContactResult {
    /// The node is a member now, and so is this one in its view.
    Joined(NodeName),
    /// The node was a member already.
    AlreadyKnown(NodeName),
    /// The address leads back to this node.
    Ourselves,
    /// Another node than the expected one has answered. It was not joined.
    SomebodyElse(NodeName),
    /// One of the two nodes refuses the other one.
    Refused(Refusal),
    /// The settings do not allow its network.
    NotAllowed,
    /// No authentic answer has arrived: no node is there, or it has another cookie or cluster name.
    NoAnswer,
}

impl fmt::Display for ContactResult {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Joined(name) => write!(f, "joined {name}"),
            Self::AlreadyKnown(name) => write!(f, "{name} is a member"),
            Self::Ourselves => f.write_str("leads back to this node"),
            Self::SomebodyElse(name) => {
                write!(f, "{name} lives there, not the node that was asked for")
            }
            Self::Refused(reason) => write!(f, "refused: {reason}"),
            Self::NotAllowed => f.write_str("outside of the networks that this node allows"),
            Self::NoAnswer => {
                f.write_str("no answer: nobody there, or a different cookie or cluster name")
            }
        }
    }
}

/// Why a node does not let another one join.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum Refusal {
    /// The two write in different protocol versions.
    #[error("incompatible protocol versions: {by} speaks {theirs}, this node speaks {ours}")]
    Version {
        /// The other node.
        by: NodeName,
        /// Its versions.
        theirs: VersionRange,
        /// The versions of this node.
        ours: VersionRange,
    },
    /// One has a short name, and the other a long one.
    #[error(
        "{by} uses {theirs} names and this node {ours} ones: a cluster uses one kind (give --sname or --name to all)"
    )]
    NameKind {
        /// The other node.
        by: NodeName,
        /// The kind of its name.
        theirs: NameKind,
        /// The kind of the name of this node.
        ours: NameKind,
    },
    /// A live node already has the name.
    #[error(
        "the name {name} is taken by a live node at {holder}; choose another name or stop that one"
    )]
    NameConflict {
        /// The name.
        name: NodeName,
        /// The address of its holder.
        holder: SocketAddr,
    },
    /// The clock of the newcomer is more than ten years ahead.
    #[error(
        "the clock of {name} is more than ten years ahead of the cluster's: set it and start again"
    )]
    SessionTooFar {
        /// The newcomer.
        name: NodeName,
    },
    /// The member table of the node that was asked is full.
    #[error("{by} already holds as many members up as it may (max_members)")]
    Full {
        /// The node that refused.
        by: NodeName,
    },
    /// The cookie of the newcomer was revoked.
    #[error("{by} says that this cookie was revoked: get the present one from a member")]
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
pub struct MemberKeys {
    /// The member.
    pub name: NodeName,
    /// None if it did not answer within 5 seconds.
    pub report: Option<KeyReport>,
}
