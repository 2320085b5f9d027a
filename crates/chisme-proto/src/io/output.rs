//! The outputs of a node: work for its driver, and the results of commands.

use std::net::SocketAddr;
use std::time::Duration;

use super::{
    CandidacyError, CandidacyId, ContactReport, Event, Grant, Handover, MemberKeys, StopReason,
};
use crate::types::{Index, ProbeToken};
use crate::{
    KeyId, PublishError, Received, RecordError, RequestId, StretchedCookie, Subject, SwimMessage,
};

/// An opaque id of a probe, which the driver returns if the target host refuses or answers the
/// probe.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ProbeId {
    pub(crate) index: Index,
    pub(crate) token: ProbeToken,
    /// The member for which this node relays the probe, if any.
    pub(crate) requester: Option<Index>,
}

impl ProbeId {
    /// Returns the id of a probe that this node sends for itself.
    pub(crate) const fn own(index: Index, token: ProbeToken) -> Self {
        Self { index, token, requester: None }
    }
}

/// The id of a lifeline: an idle TCP connection from this node to a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct LifelineId(pub u64);

/// An output of a node: something that the driver has to do.
///
/// The enum is exhaustive, so that the compiler tells a driver about a new output.
#[derive(Debug)]
#[allow(clippy::large_enum_variant, reason = "a box would cost an allocation for each event")]
pub enum Output {
    /// Send a datagram.
    Transmit {
        /// The receiver.
        to: SocketAddr,
        /// The payload, at most [`MAX_DATAGRAM`](crate::MAX_DATAGRAM) bytes.
        bytes: Vec<u8>,
        /// If set, send the datagram from a dedicated socket that is connected to the receiver, and
        /// pass [`Input::Refused`](crate::Input::Refused) if the kernel reports "connection
        /// refused". A driver may instead send it like any other datagram, which makes crash
        /// detection slower.
        probe: Option<ProbeId>,
        /// The SWIM message inside, for a driver that classifies its traffic: the header of an
        /// encrypted datagram shows only the kind. `None` if the datagram has waited for a path.
        swim: Option<SwimMessage>,
    },
    /// Send a datagram from a new socket. If a reply arrives within a second, pass it to the node
    /// as a datagram from `to`.
    ///
    /// If `to` is a virtual address, traffic from a new socket may reach a different host. A driver
    /// that does not support this output should drop the datagram.
    TransmitFromNewSocket {
        /// The receiver.
        to: SocketAddr,
        /// The payload, at most [`MAX_DATAGRAM`](crate::MAX_DATAGRAM) bytes.
        bytes: Vec<u8>,
    },
    /// Probe a member's host: begin a TCP handshake with the member's port, and pass
    /// [`Input::HostAnswered`](crate::Input::HostAnswered) if it is accepted within a second, or
    /// [`Input::HostReset`](crate::Input::HostReset) if it is refused.
    ///
    /// Reset the connection instead of sending the last ACK. A frozen process accepts nothing, so
    /// completed connections would fill its backlog.
    ProbeHost {
        /// The address of the member.
        member: SocketAddr,
        /// The id to pass back when the host answers.
        probe: ProbeId,
    },
    /// Open a TCP connection, send `bytes`, and keep it open without further traffic. When it
    /// closes, pass [`Input::LifelineEnded`](crate::Input::LifelineEnded).
    OpenLifeline {
        /// The id to pass back when the connection closes.
        lifeline: LifelineId,
        /// The address of the member.
        to: SocketAddr,
        /// The only bytes to send. Prefix them with their length as two bytes, big endian. The
        /// member passes them to [`Node::accept_lifeline`](crate::Node::accept_lifeline).
        bytes: Vec<u8>,
    },
    /// Close this connection, or stop opening it.
    CloseLifeline(LifelineId),
    /// An event for the application.
    Event(Event),
    /// Another node has answered at a seed address, or at an address from
    /// [`Command::Connect`](crate::Command::Connect). It may still refuse this node.
    Answered(SocketAddr),
    /// Resolve the seeds and answer with [`Input::SeedsResolved`](crate::Input::SeedsResolved),
    /// [`Input::SeedsMissing`](crate::Input::SeedsMissing) or
    /// [`Input::SeedsUnanswered`](crate::Input::SeedsUnanswered).
    ResolveSeeds,
    /// Open a TCP connection to an unresponsive seed, read its greeting, and report the result with
    /// [`Input::SeedProbed`](crate::Input::SeedProbed). If the driver never reports a result, the
    /// node keeps waiting for the seed.
    ProbeSeed(SocketAddr),
    /// The answer to [`Command::Connect`](crate::Command::Connect).
    Connected {
        /// The id of the request.
        request: RequestId,
        /// One report for each contact, in the given order, followed by reports for any siblings
        /// that were discovered. If a node was requested by name, the request completes as soon as
        /// that node is found, and contacts that have not answered by then are omitted.
        report: Vec<ContactReport>,
    },
    /// The answer to [`Command::Ping`](crate::Command::Ping).
    Ponged {
        /// The id of the request.
        request: RequestId,
        /// The round-trip time, or `None` if the member is unknown or did not answer three attempts
        /// within 1 s.
        rtt: Option<Duration>,
    },
    /// The answer to [`Command::EditRecord`](crate::Command::EditRecord). The change normally
    /// reaches other members within a second.
    RecordEdited {
        /// The id of the request.
        request: RequestId,
        /// An error if the edit was rejected.
        result: Result<(), RecordError>,
    },
    /// A message for this node's subscribers, or a notice that messages may be missing. Messages
    /// published by this node are delivered too.
    Received(Received),
    /// The answer to [`Command::Publish`](crate::Command::Publish). A publish succeeds once two
    /// members have confirmed the message. If that takes more than a second, one confirmation is
    /// enough.
    Published {
        /// The id of the request.
        request: RequestId,
        /// An error if the message was not sent, or if no member confirmed it.
        result: Result<(), PublishError>,
    },
    /// The answer to [`Command::ChangeKeys`](crate::Command::ChangeKeys).
    KeysChanged {
        /// The id of the request.
        request: RequestId,
        /// One report for each member that is up, including this node, sorted by name. Empty if
        /// this node does not accept the key, if a rotation to another key is in progress, or if
        /// too many changes are pending.
        members: Vec<MemberKeys>,
    },
    /// A member has rotated this node's sealing key. Save the cookie for the next start, and then
    /// pass [`Command::SetSaved`](crate::Command::SetSaved).
    NewCookie {
        /// The id of the new sealing key.
        key: KeyId,
        /// The cookie from which the new key is derived.
        cookie: StretchedCookie,
    },
    /// The answer to [`CandidacyCommand::Begin`](crate::CandidacyCommand::Begin).
    CandidacyBegun {
        /// The id from the command.
        candidacy: CandidacyId,
        /// An error if the candidacy could not begin.
        result: Result<(), CandidacyError>,
    },
    /// A candidacy's grant has changed. Make the change visible to the application before handling
    /// the next output, because that output may allow another node to take over.
    Granted {
        /// The candidacy whose grant changed.
        candidacy: CandidacyId,
        /// The new grant, or `None` if the candidacy has no majority.
        grant: Option<Grant>,
    },
    /// A candidacy has proved that more participants run than its bound allows, or their number has
    /// changed. It needs a majority of them, even while they are down.
    Excess {
        /// The job or keys of the candidacy.
        subject: Subject,
        /// The number of participants, or 0 if the excess has ended.
        proved: usize,
    },
    /// The latest grant no longer includes these keys. Answer with
    /// [`CandidacyCommand::Yielded`](crate::CandidacyCommand::Yielded) once the work that began on
    /// them earlier has stopped, and at the latest after the grant's stop time.
    ///
    /// Until then, the node does not tell other instances that they may take the keys, and it does
    /// not finish a leave.
    Yield {
        /// The candidacy that has owned the keys. It may have ended with this handover.
        candidacy: CandidacyId,
        /// The keys.
        handover: Handover,
    },
    /// The node has forgotten a departed member, or has dropped or received its record. There is no
    /// corresponding [`Event`].
    DepartedChanged,
    /// The node has stopped. It sends nothing more and ignores all inputs.
    Stopped(StopReason),
}
