//! The actions that a component requests from `Node`, instead of calling another component.

use std::net::SocketAddr;

use crate::membership::Peer;
use crate::membership::readiness::Evidence;
use crate::types::{Id, Incarnation, Status};
use crate::wire::{Body, ContentId, Item};
use crate::{DownCause, LifelineId, Output, Participant, ProbeId, Session, StopReason, Subject};

/// A request that a component queues for `Node` to execute.
#[derive(Debug)]
pub(crate) enum Action {
    /// Send a body to a specific address and session.
    Send { to: SocketAddr, session: Session, body: Body<'static>, by: Carrier },
    /// Send a body on a member's path. If no path is known yet, queue the body until one is found.
    SendTo { to: Id, body: Body<'static> },
    /// Send a failure detector message to a member immediately, without waiting for a path.
    SendNow { to: Id, body: Body<'static>, transmission: Transmission },
    /// Change a member's status and broadcast the change.
    Apply(Id, Status),
    /// Declare a member down at the given incarnation and broadcast the change.
    DeclareDown(Id, Incarnation, DownCause),
    /// Broadcast a member's current status and endpoints.
    Broadcast(Id),
    /// Broadcast fragments or a checkpoint.
    BroadcastItems(Vec<Item>),
    /// Send items to one member, subject to the transfer rate limits.
    SendItems { to: Id, items: Vec<Item> },
    /// Fetch records or messages, trying `source` first.
    Fetch { ids: Vec<ContentId>, source: Id },
    /// Give a member that is marked as down or left a chance to prove that it is alive.
    CheckReturn(Id),
    /// Ask a random peer whether a suspect has refuted its suspicion.
    AskAbout(Id),
    /// Probe a member and its host, because a newcomer wants the member's name.
    VerifyHolder(Id),
    /// Tell a peer that a newer session exists under its name.
    NotifyStaleSession(Box<Peer>),
    /// Probe all of a member's addresses to find a path. Used when the member has no path yet or
    /// its path has stopped working.
    FindPath(Id),
    /// Count the losses on the path to a member that is alive, but has answered no probe.
    CountLosses(Id),
    /// Dial addresses to compare membership views. If `member` is set, the dials count toward the
    /// rate limit on unsolicited datagrams to that member.
    Dial { addrs: Vec<SocketAddr>, member: Option<Id> },
    /// Check with one small datagram whether a node is at an address, and dial it if so.
    Redial(SocketAddr),
    /// Add, change or remove a candidacy in this node's record.
    Announce(Subject, Option<Participant>),
    /// Pass evidence to the readiness state machine.
    Readiness(Evidence),
    /// Tell MTU discovery whether full-size datagrams are arriving.
    Mtu(MtuSignal),
    /// Drop out of the cluster because this node lost a name conflict.
    YieldName,
    /// Stop the node.
    Stop(StopReason),
    /// Pass an output to the driver.
    Output(Output),
}

/// The transport for an [`Action::Send`].
#[derive(Clone, Copy, Debug)]
pub(crate) enum Carrier {
    /// A datagram from this node's main socket.
    Datagram,
    /// A datagram from a new socket. A load balancer may route it to a different host than earlier
    /// datagrams.
    NewSocket,
    /// A new TCP connection, which stays open as a lifeline.
    Lifeline(LifelineId),
}

/// How a failure detector message is sent.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Transmission {
    /// Piggyback the anti-entropy digest. Used for a probe's first transmission and when relaying.
    WithDigest,
    Plain,
    /// Ask the driver to report if the member's host refuses the datagram (port unreachable).
    Watched(ProbeId),
    /// Send as a reply to a datagram from this address.
    Reply(SocketAddr),
}

/// An anti-entropy event that is reported to MTU discovery. Anti-entropy pages fill whole
/// datagrams, so they double as MTU probes.
#[derive(Clone, Copy, Debug)]
pub(crate) enum MtuSignal {
    /// A periodic anti-entropy round has started.
    RoundStarted,
    /// This node has requested the buckets whose digests differ, so it expects a page.
    PageRequested,
    PageReceived,
    /// A gap between two received pages shows that a page was lost.
    PageLost,
}
