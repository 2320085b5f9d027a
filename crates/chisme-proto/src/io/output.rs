//! What a node asks its driver to do, and its answers to commands.

use std::net::SocketAddr;
use std::time::Duration;

use super::{ContactReport, Event, MemberKeys};
use crate::types::{Index, ProbeToken, numbered};
use crate::{KeyId, NodeState, PublishError, Received, RecordError, RequestId, StretchedCookie};

/// Names a datagram that the host of its receiver may refuse. Only the node knows what is in it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ProbeId {
    pub(crate) index: Index,
    pub(crate) token: ProbeToken,
}

/// Names a TCP connection that this node keeps to a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct LifelineId(pub u64);

/// An output of a node: something that the driver has to do.
#[derive(Debug)]
#[non_exhaustive]
pub enum Output {
    /// Send a datagram.
    Transmit {
        /// The receiver.
        to: SocketAddr,
        /// The payload, at most [`MAX_DATAGRAM`](crate::MAX_DATAGRAM) bytes.
        bytes: Vec<u8>,
        /// If it is set, send the datagram from a socket of its own that is connected to the receiver, and hand in
        /// [`Input::Refused`](crate::Input::Refused) if the kernel reports "connection refused". A driver that cannot do that may send it
        /// like any other: then the node finds crashes later.
        probe: Option<ProbeId>,
    },
    /// Send a datagram from a new socket, and hand in what comes back to it within a second as a datagram from `to`.
    /// Behind a virtual address, the next flow may lead to another host. A driver that cannot do that drops it.
    TransmitFromNewSocket {
        /// The receiver.
        to: SocketAddr,
        /// The payload, at most [`MAX_DATAGRAM`](crate::MAX_DATAGRAM) bytes.
        bytes: Vec<u8>,
    },
    /// Ask the kernel of a member's host: send an empty datagram to [`KERNEL_PORT`](crate::KERNEL_PORT) there, and hand in
    /// [`Input::HostAnswered`](crate::Input::HostAnswered) if this host itself says "port unreachable" within a second. The word of a router does not
    /// count, nor does an open connection: both may answer for a dead host. A driver that cannot tell them apart does nothing.
    ProbeHost {
        /// The address of the member.
        member: SocketAddr,
        /// Returned with the answer.
        probe: ProbeId,
    },
    /// Open a TCP connection, send `bytes`, and keep it open without further traffic. When it ends, hand in
    /// [`Input::LifelineEnded`](crate::Input::LifelineEnded).
    OpenLifeline {
        /// The number to hand in when it ends.
        lifeline: LifelineId,
        /// The address of the member.
        to: SocketAddr,
        /// The first and only bytes, with their length before them as two bytes, big endian. The member gives them
        /// to [`Node::accept_lifeline`](crate::Node::accept_lifeline).
        bytes: Vec<u8>,
    },
    /// Close this connection, or stop opening it.
    CloseLifeline(LifelineId),
    /// Something that an embedder may want to know.
    Event(Event),
    /// A node has answered at this address, which was a seed or was asked for by [`Command::Connect`](crate::Command::Connect). It may
    /// still refuse this node.
    Answered {
        /// The address that was dialled.
        addr: SocketAddr,
        /// Whether it leads back to this node itself.
        is_own: bool,
    },
    /// Look the seeds up and answer with [`Input::SeedsResolved`](crate::Input::SeedsResolved), or with
    /// [`Input::SeedsUnanswered`](crate::Input::SeedsUnanswered).
    ResolveSeeds,
    /// Open a TCP connection to a seed that does not answer, close it at once, and answer with
    /// [`Input::SeedProbed`](crate::Input::SeedProbed). Without that answer, the node keeps waiting for the seed.
    ProbeSeed(SocketAddr),
    /// The answer to [`Command::Connect`](crate::Command::Connect).
    Connected {
        /// The number of the request.
        request: RequestId,
        /// One report for each contact, in the order given. Reports about siblings that were found follow. Once the
        /// node that was looked for by name is found, contacts that have not answered have none.
        report: Vec<ContactReport>,
    },
    /// The answer to [`Command::Ping`](crate::Command::Ping).
    Ponged {
        /// The number of the request.
        request: RequestId,
        /// The round trip, or none if the member is unknown, or has not answered three tries within 1 s.
        rtt: Option<Duration>,
    },
    /// The answer to [`Command::EditRecord`](crate::Command::EditRecord). Others hear of the change within a second.
    RecordEdited {
        /// The number of the request.
        request: RequestId,
        /// The reason if the record has not changed.
        result: Result<(), RecordError>,
    },
    /// A message for the readers on this node, or the notice that messages may be missing. This node's own messages are among
    /// them.
    Received(Received),
    /// The answer to [`Command::Publish`](crate::Command::Publish). It comes when two members have the message, or one after a second.
    Published {
        /// The number of the request.
        request: RequestId,
        /// The reason if the message was not sent, or if no member has confirmed it.
        result: Result<(), PublishError>,
    },
    /// The answer to [`Command::ChangeKeys`](crate::Command::ChangeKeys).
    KeysChanged {
        /// The number of the request.
        request: RequestId,
        /// One report for each member that is up, by name, this node included. Empty if this node does not accept the key,
        /// if members change to another key now, or if too many changes wait for reports.
        members: Vec<MemberKeys>,
    },
    /// A member has made this node seal with the key of another cookie. Save it for the next start, and then hand in
    /// [`Command::SetSaved`](crate::Command::SetSaved).
    NewCookie {
        /// The key.
        key: KeyId,
        /// The cookie.
        cookie: StretchedCookie,
    },
    /// The [`NodeState`] has changed. A new node is joining.
    StateChanged(NodeState),
    /// The node has stopped. It sends nothing more, and ignores all inputs.
    Stopped(StopReason),
}

numbered! {
    /// Why a node stopped.
    #[non_exhaustive]
    pub enum StopReason {
        /// It was asked to leave.
        Left = 0 "left",
    }
}
