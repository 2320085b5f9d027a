//! The inputs that a driver passes to a node.

use std::net::SocketAddr;
use std::time::Duration;

#[cfg(doc)]
use super::Output;
use super::{Command, Contact, LifelineId, ProbeId, SeedPort};

/// The maximum number of seed addresses that a node keeps. Further addresses are dropped.
pub const MAX_SEEDS: usize = 256;

/// How long a datagram may wait in the socket. After a pause, a driver must pass older datagrams
/// as [`Input::StaleDatagram`], because they may announce processes that have since exited.
pub const MAX_DATAGRAM_AGE: Duration = Duration::from_secs(3);

/// An input to a node: see [`Node::handle_input`](crate::Node::handle_input).
#[derive(Debug)]
#[non_exhaustive]
pub enum Input<'a> {
    /// A datagram has arrived.
    Datagram {
        /// The source address. With a transport other than UDP, the address to which replies are
        /// sent.
        from: SocketAddr,
        /// The payload. The node rejects it if it is longer than
        /// [`MAX_DATAGRAM`](crate::MAX_DATAGRAM) bytes.
        bytes: &'a [u8],
    },
    /// A datagram has waited for longer than [`MAX_DATAGRAM_AGE`] during a pause. The node takes
    /// only the leaves from it.
    StaleDatagram {
        /// The source address.
        from: SocketAddr,
        /// The payload.
        bytes: &'a [u8],
    },
    /// A member's host refused a probe with ICMP "port unreachable": no process listens on the
    /// port.
    Refused(ProbeId),
    /// The kernel of a member's host has accepted [`Output::ProbeHost`].
    HostAnswered(ProbeId),
    /// [`Output::ProbeHost`] was answered with a TCP reset.
    HostReset(ProbeId),
    /// A connection requested by [`Output::OpenLifeline`] has closed, or could not be opened.
    LifelineEnded {
        /// The id that was given in [`Output::OpenLifeline`].
        lifeline: LifelineId,
        /// Whether the member had accepted the connection.
        was_open: bool,
    },
    /// A command from the application.
    Command(Command),
    /// The answer to [`Output::ResolveSeeds`]: all addresses to which the seeds currently resolve.
    /// At most [`MAX_SEEDS`] are kept.
    SeedsResolved(Vec<Contact>),
    /// The answer to [`Output::ResolveSeeds`] when every lookup completed but at least one seed has
    /// no address, for example because its name does not exist.
    SeedsMissing(Vec<Contact>),
    /// The answer to [`Output::ResolveSeeds`] when a seed could not be resolved. Contains the
    /// addresses that are known despite the failure. Because the list is incomplete, the node
    /// cannot conclude from it that it is the [first](crate::NodeState::First) node.
    SeedsUnanswered(Vec<Contact>),
    /// The answer to [`Output::ProbeSeed`].
    SeedProbed {
        /// The address that was probed.
        addr: SocketAddr,
        /// The result of the connection attempt.
        port: SeedPort,
    },
    /// The deadline from [`Node::poll_timeout`](crate::Node::poll_timeout) has passed.
    Timeout,
}
