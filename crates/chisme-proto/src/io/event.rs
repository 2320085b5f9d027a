//! Events and status that a node reports about its members and itself.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use super::Refusal;
use crate::{
    Counters, DownCause, Encryption, Endpoints, Instant, KeyStatus, MemberState, NodeName,
    NodeState, NotReady, Reachability, Record, Rejection, Session,
};

/// The maximum number of source addresses for which rejected datagrams are reported separately.
pub const MAX_REJECTION_SOURCES: usize = 256;

/// One member as this node sees it.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct MemberView {
    /// Its name.
    pub name: NodeName,
    /// Its state.
    pub state: MemberState,
    /// The session of its process. A restart begins a new session.
    pub session: Session,
    /// Its addresses. Its services are offered at the first one of each family, which is where it answers this node.
    pub endpoints: Endpoints,
    /// Whether it answers this node directly.
    pub reachability: Reachability,
    /// Set only for the local node, if it advertises a NAT address: an address of its own host.
    pub host_ip: Option<IpAddr>,
    /// Whether the member is suspect while its host still answers this node: the process is busy, and may recover.
    pub is_busy: bool,
    /// Whether the member is shown as left without having announced it: a user removed it, or this node lost its name and
    /// with it all members.
    pub is_forgotten: bool,
    /// Why it is down. None in every other state.
    pub down_cause: Option<DownCause>,
    /// When the member came up, went down or left. A suspicion does not change this time.
    pub since: Instant,
    /// Its tags and services. Empty unless it is up.
    pub record: Arc<Record>,
}

impl MemberView {
    /// Returns a member that is alive, for tests and other sources of members.
    pub fn new(name: NodeName, session: Session, endpoints: Endpoints) -> Self {
        Self {
            name,
            state: MemberState::Alive,
            session,
            endpoints,
            reachability: Reachability::Reachable,
            host_ip: None,
            is_busy: false,
            is_forgotten: false,
            down_cause: None,
            since: Instant::default(),
            record: Record::nothing(),
        }
    }
}

/// A change in the node's view of the cluster, or a condition that an operator should know about.
///
/// For one member, `Up` alternates with `Down` or `Left`. `Suspect`, `Busy` and `Recovered` come between.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Event {
    /// A member is up.
    Up(MemberView),
    /// A member is suspected. It still counts as up.
    Suspect(MemberView),
    /// A suspected member is busy: its host answers, but its process does not. The longer `busy_timeout` applies.
    Busy(MemberView),
    /// A member has refuted the suspicion.
    Recovered(MemberView),
    /// A member has failed. [`MemberView::down_cause`] says why.
    Down(MemberView),
    /// A member has left, or a user has removed a member that was down.
    Left(MemberView),
    /// The endpoints or the record of a member have changed while it was up.
    Updated(MemberView),
    /// A member with services is up, but answers this node at none of its addresses.
    Unreachable(MemberView),
    /// An unreachable member answers this node directly again.
    Reachable(MemberView),
    /// The endpoints or the record of this node have changed.
    SelfUpdated(MemberView),
    /// Members are missing and no member answers: this node may be isolated.
    CutOff,
    /// This node is no longer isolated: a member answers again, or none is unreachable.
    Reconnected,
    /// Two live nodes have the same name.
    NameConflict {
        /// The name.
        name: NodeName,
        /// The address of the node that has the name.
        holder: SocketAddr,
        /// The address of the node that wants it.
        claimant: SocketAddr,
        /// Whether it is the name of this node.
        ours: bool,
    },
    /// This node has refused another one, or was refused.
    Refused {
        /// The address of the other node.
        peer: SocketAddr,
        /// Whether the other node has refused this one.
        by_peer: bool,
        /// The reason.
        reason: Refusal,
    },
    /// No member reaches this node at its configured advertised address.
    Unreached {
        /// The advertised address.
        advertised: SocketAddr,
        /// The address at which members see this node instead.
        observed: Option<SocketAddr>,
    },
    /// Datagrams were rejected. There is at most one such event for each source address in ten seconds,
    /// for at most [`MAX_REJECTION_SOURCES`] sources at a time.
    Rejected {
        /// The source address.
        from: SocketAddr,
        /// Why the last one was rejected.
        reason: Rejection,
        /// How many were rejected since the last such event of this source.
        count: u64,
    },
}

/// A node's connectivity to its cluster.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Connectivity {
    /// When the last datagram from another node arrived.
    pub last_heard: Option<Instant>,
    /// The state of the node.
    pub state: NodeState,
    /// Whether this node was refused or lost its name, and has not been admitted since.
    pub is_refused: bool,
    /// Whether the node's members and records have matched those of a peer at least once. This can take a few seconds after
    /// the join.
    pub is_synced: bool,
    /// Why the node is joining. None in every other state.
    pub not_ready: Option<NotReady>,
}

/// The counters and sizes of a node at one moment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeStatus {
    /// The counters since the start.
    pub counters: Counters,
    /// The number of members that are up, this node included.
    pub live: usize,
    /// The number of members that are down or have left, and are remembered.
    pub tombstones: usize,
    /// The number of names with a replay window.
    pub windows: usize,
    /// The accepted keys, starting with the sealing key.
    #[doc(hidden)]
    pub keys: Vec<KeyStatus>,
    /// The encryption setting.
    pub encryption: Encryption,
}
