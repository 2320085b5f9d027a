//! What a driver hands to a node.

use std::net::SocketAddr;

#[cfg(doc)]
use super::Output;
use super::{Command, Contact, LifelineId, ProbeId};

/// The limit of seed addresses that a node keeps. It drops the others.
pub const MAX_SEEDS: usize = 256;

/// An input of a node: see [`Node::handle_input`](crate::Node::handle_input).
#[derive(Debug)]
#[non_exhaustive]
pub enum Input<'a> {
    /// A datagram has arrived.
    Datagram {
        /// The source address. With another transport than UDP: the address to which answers to the sender go.
        from: SocketAddr,
        /// The payload. The node rejects it if it is longer than [`MAX_DATAGRAM`](crate::MAX_DATAGRAM) bytes.
        bytes: &'a [u8],
    },
    /// The host of a member says that no process listens where a probe was sent: an ICMP "port unreachable".
    Refused(ProbeId),
    /// The kernel of a member's host has answered [`Output::ProbeHost`].
    HostAnswered(ProbeId),
    /// The connection of [`Output::OpenLifeline`] has ended, or could not be opened.
    LifelineEnded {
        /// The number from the output.
        lifeline: LifelineId,
        /// Whether the member had accepted the connection.
        was_open: bool,
    },
    /// A request of the embedder.
    Command(Command),
    /// The answer to [`Output::ResolveSeeds`]: all addresses that the seeds stand for now.
    /// At most [`MAX_SEEDS`] are kept.
    SeedsResolved(Vec<Contact>),
    /// The answer to [`Output::ResolveSeeds`] if a seed gave no answer: the addresses that are known nevertheless. They are
    /// no evidence that this node is the [first](crate::NodeState::First).
    SeedsUnanswered(Vec<Contact>),
    /// The answer to [`Output::ProbeSeed`].
    SeedProbed {
        /// The address from the output.
        addr: SocketAddr,
        /// The result of the connection attempt.
        port: SeedPort,
    },
    /// The moment of [`Node::poll_timeout`](crate::Node::poll_timeout) has come.
    Timeout,
}

/// The result of a TCP connection attempt to a seed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SeedPort {
    /// A process has accepted the connection.
    Open,
    /// The host is up, and has refused the connection.
    Closed,
    /// The host has not answered.
    Silent,
}
