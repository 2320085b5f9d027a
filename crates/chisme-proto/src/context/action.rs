//! The actions that a component requests from `Node`, instead of calling another component.

use std::net::SocketAddr;

use crate::membership::Peer;
use crate::types::{Id, Incarnation, Status};
use crate::wire::{Body, ContentId, Item};
use crate::{DownCause, LifelineId, Output, Participant, ProbeId, Session, StopReason, Subject};

/// An action that several components ask for.
#[derive(Debug)]
pub(crate) enum Action {
    /// Send a body to a process.
    Send { to: SocketAddr, session: Session, body: Body<'static>, by: Carrier },
    /// Send a body to a member on its path. If the path is unknown, the datagram waits for it.
    SendTo { to: Id, body: Body<'static> },
    /// Send a body of the failure detector to a member. It does not wait for a path.
    SendNow { to: Id, body: Body<'static>, transmission: Transmission },
    /// Change the status of a member, and spread the change.
    Apply(Id, Status),
    /// Declare a member down in this incarnation, and spread that.
    DeclareDown(Id, Incarnation, DownCause),
    /// Broadcast the present status and endpoints of a member.
    Broadcast(Id),
    /// Broadcast fragments or a checkpoint.
    BroadcastItems(Vec<Item>),
    /// Send items to one member, within the rate limits of transfers.
    SendItems { to: Id, items: Vec<Item> },
    /// Request records or messages, first from this member.
    Fetch { ids: Vec<ContentId>, source: Id },
    /// A member that is down here, or has left, may be alive. Give it the chance to refute that.
    CheckReturn(Id),
    /// Tell a process that its session is not the newest of its name.
    NotifyStaleSession(Box<Peer>),
    /// Ask a member at all its addresses, because it does not answer on its path or has none yet.
    FindPath(Id),
    /// Dial addresses to compare views. With a member, its limit for unrequested datagrams applies.
    Dial { addrs: Vec<SocketAddr>, member: Option<Id> },
    /// Add, change or remove a candidacy in this node's record.
    Announce(Subject, Option<Participant>),
    /// Note that this node knows all members that another member knows.
    MemberListComplete,
    /// Report the fate of the longest datagrams to MTU discovery.
    Mtu(MtuSignal),
    /// Drop out of the cluster, because another process has the name of this node.
    GiveWay,
    /// Stop the node.
    Stop(StopReason),
    /// Hand something to the driver.
    Output(Output),
}

/// The way on which a body travels to a process.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Carrier {
    /// A datagram from the socket of this node.
    Datagram,
    /// A datagram from a new socket. Behind a virtual address, it may lead to another host.
    NewSocket,
    /// A new TCP connection, which stays open as a lifeline.
    Lifeline(LifelineId),
}

/// How a body of the failure detector is sent.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Transmission {
    /// It carries the digest for anti-entropy: it begins a probe period, or is relayed.
    WithDigest,
    Plain,
    /// The driver reports if the host of the member refuses it.
    Watched(ProbeId),
    /// It answers a datagram from this address.
    Reply(SocketAddr),
}

/// What anti-entropy observes. Its pages fill whole datagrams, so they serve as MTU probes.
#[derive(Clone, Copy, Debug)]
pub(crate) enum MtuSignal {
    /// A periodic round has started.
    RoundStarted,
    /// This node has requested buckets that differ, so a page should arrive.
    PageRequested,
    PageReceived,
    /// There is a gap between two pages.
    PageLost,
}
