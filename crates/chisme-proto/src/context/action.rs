//! The actions that a component requests from `Node`, instead of calling another component.

use std::net::SocketAddr;

use crate::membership::Peer;
use crate::types::{Id, Status};
use crate::wire::Body;
use crate::{LifelineId, Output, ProbeId, Session, StopReason};

/// An action that several components ask for.
#[derive(Debug)]
pub(crate) enum Action {
    /// Send a body to a process.
    Send { to: SocketAddr, session: Session, body: Body<'static>, by: Carrier },
    /// Send a body to a member on its path. If the path is unknown, the datagram waits for it. `probe` identifies the
    /// datagram, if the host of the member may refuse it.
    SendTo { to: Id, body: Body<'static>, probe: Option<ProbeId> },
    /// Change the status of a member, and spread the change.
    Apply(Id, Status),
    /// Tell a member that it is down here, or has left, within a limit for each member. It refutes that.
    NotifyDown(Id),
    /// Tell a process that its session is not the newest of its name.
    NotifyStaleSession(Box<Peer>),
    /// Ask a member at all its addresses, because it does not answer on its path or has none yet.
    FindPath(Id),
    /// Dial addresses to compare views. With a member, its limit for unrequested datagrams applies.
    Dial { addrs: Vec<SocketAddr>, member: Option<Id> },
    /// Report the fate of the longest datagrams to MTU discovery.
    Mtu(MtuSignal),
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
