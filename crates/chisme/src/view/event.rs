//! The membership events that a node reports to the application.

use std::fmt;
use std::net::SocketAddr;
use std::sync::Arc;

use chisme_proto::{NodeName, Record, Refusal, Rejection};

use super::member::Member;
use super::snapshot::Snapshot;

/// The maximum number of events that wait for the slowest reader. A reader that exceeds it gets
/// [`Event::Lagged`].
pub(crate) const EVENT_CAPACITY: usize = 1_024;

/// A membership change, or a condition that needs an operator's attention.
///
/// For one member, `Up` alternates with `Down` or `Left`. `Suspect`, `Busy` and `Recovered` occur only
/// while it is up. `Up` comes after the member was added to the snapshot, `Down` and `Left` after
/// it was removed.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub enum Event {
    /// The current view. Sent as the first event, and after every [`Lagged`](Self::Lagged). No `Up`
    /// is sent for the members in it.
    Snapshot(Arc<Snapshot>),
    /// A member is up.
    Up(Member),
    /// A member is suspected. It still counts as up.
    Suspect(Member),
    /// A suspect member is busy: its host's kernel responds, but its process does not. It is likely
    /// to recover, and gets extra time to refute the suspicion.
    Busy(Member),
    /// A member is no longer suspected.
    Recovered(Member),
    /// A member has failed. [`Member::down_cause`] has the reason.
    Down(Member),
    /// A member has left the cluster, or a down member was removed with
    /// [`forget`](crate::Cluster::forget).
    Left(Member),
    /// A member's endpoints, tags or services changed while it was up. The event carries the
    /// current values, even if the subscriber lags. The member can be this node (`is_local`).
    Updated(Member),
    /// A member with services is up, but this node cannot reach it at any of its addresses. Its
    /// instances are listed last.
    Unreachable(Member),
    /// An unreachable member is directly reachable again.
    Reachable(Member),
    /// Members are missing and no peer responds, so this node may be isolated. See
    /// [`Health`](crate::Health).
    CutOff,
    /// A member responds again, after [`CutOff`](Self::CutOff).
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
        /// The reason for the rejection.
        reason: Refusal,
    },
    /// No member can reach this node at its configured advertised address. Members that this node
    /// contacts send to the source address of its datagrams instead.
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
    /// The subscriber lagged behind and lost this many events. A `Snapshot` follows.
    Lagged(u64),
    /// The node has stopped; this is the last event.
    Stopped(StopReason),
}

/// Why a node has stopped.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum StopReason {
    /// The node [left](crate::Cluster::leave) the cluster.
    Left,
    /// The node was [stopped](crate::Cluster::stop), or its last handle was dropped.
    Stopped,
    /// The node panicked, or was killed by a simulated fault.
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
