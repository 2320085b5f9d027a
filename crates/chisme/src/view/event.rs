//! The events that a node reports to its service.

use std::fmt;
use std::net::SocketAddr;
use std::sync::Arc;

use chisme_proto::{NodeName, Record, Refusal, Rejection};
use chisme_view::{Member, Snapshot};

/// The maximum number of events that wait for the slowest reader. A reader that exceeds it gets
/// [`Event::Lagged`].
pub(crate) const EVENT_CAPACITY: usize = 1_024;

/// A change of the view, or a condition that an operator should know.
///
/// For one member, `Up` alternates with `Down` or `Left`. `Suspect`, `Busy` and `Recovered` occur only
/// while it is up. `Up` comes after the member was added to the snapshot, `Down` and `Left` after
/// it was removed.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub enum Event {
    /// The view when the stream was opened, as its first event. The members in it get no `Up`. The current view follows
    /// every [`Lagged`](Self::Lagged).
    Snapshot(Arc<Snapshot>),
    /// A member is up.
    Up(Member),
    /// A member is suspected. It still counts as up.
    Suspect(Member),
    /// A suspected member is busy: the kernel of its host answers, but its process does not. It probably comes back, and
    /// has more time than others to refute the suspicion.
    Busy(Member),
    /// A member is no longer suspected.
    Recovered(Member),
    /// A member has failed. [`Member::down_cause`] says why.
    Down(Member),
    /// A member has left the cluster. Or it was down before, and a user has said that it will not return.
    Left(Member),
    /// The endpoints, tags or services of a member changed while it was up. The member has its present ones, even if this
    /// reader is late. It can be this node itself (`is_local`).
    Updated(Member),
    /// A member with services is up, but answers this node at none of its addresses. Its instances come last.
    Unreachable(Member),
    /// An unreachable member answers this node directly again.
    Reachable(Member),
    /// Members are missing, and nobody answers this node. It may be cut off: see [`Health`](crate::Health).
    CutOff,
    /// A member answers this node again.
    Reconnected,
    /// Two live nodes have the same name.
    NameConflict {
        /// The name.
        name: NodeName,
        /// The address of one node.
        holder: SocketAddr,
        /// The address of the other node.
        claimant: SocketAddr,
        /// Whether it is the name of this node.
        ours: bool,
    },
    /// This node rejected a peer, or a peer rejected this node.
    Refused {
        /// The peer.
        peer: SocketAddr,
        /// Whether the peer rejected this node.
        by_peer: bool,
        /// Why.
        reason: Refusal,
    },
    /// No member reaches this node at the address that it was told to advertise. Members that it reaches itself send to
    /// the source address of its datagrams instead.
    Unreached {
        /// The advertised address.
        advertised: SocketAddr,
        /// The address at which members see this node, if one has answered.
        observed: Option<SocketAddr>,
    },
    /// Datagrams were dropped. There is at most one such event per source in ten seconds.
    Rejected {
        /// The source address.
        from: SocketAddr,
        /// Why the last one was dropped.
        reason: Rejection,
        /// The number of dropped datagrams since the last such event for this source.
        count: u64,
    },
    /// This reader was too slow and lost this number of events. A `Snapshot` follows.
    Lagged(u64),
    /// The node has stopped; this is the last event.
    Stopped(StopReason),
}

/// Why a node has stopped.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum StopReason {
    /// It has [left](crate::Cluster::leave) the cluster.
    Left,
    /// It was [stopped](crate::Cluster::stop), or its last handle was dropped.
    Stopped,
    /// It has panicked, or a simulated fault has killed it.
    Crashed,
}

impl fmt::Display for StopReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Left => "left",
            Self::Stopped => "stopped",
            Self::Crashed => "crashed",
        })
    }
}

/// An event and the version of the snapshot that first contains it. The channel has [`EVENT_CAPACITY`] places, which take
/// memory even if they are empty. So each has only a pointer to this.
#[derive(Clone, Debug)]
pub(crate) struct Versioned {
    pub(crate) version: u64,
    pub(crate) event: Event,
}

impl Versioned {
    /// Leaves out the tags and services of a member whose record has changed. Otherwise a member that changes a long record
    /// again and again would fill the memory.
    pub(crate) fn new(version: u64, mut event: Event) -> Self {
        if let Event::Updated(member) = &mut event {
            member.record = Record::nothing();
        }
        Self { version, event }
    }
}
