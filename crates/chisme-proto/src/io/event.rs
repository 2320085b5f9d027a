//! Events and status that a node reports about its members and itself.

use std::net::IpAddr;
use std::sync::Arc;

use super::Warning;
use crate::types::numbered;
use crate::{
    Change, Counters, DownCause, Endpoints, Instant, KeyId, KeyStatus, MemberState, NodeName,
    NodeState, NotReady, Reachability, Record, Session,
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
    /// Its addresses. Services are offered at the first address of each family, which is where the
    /// member answers this node.
    pub endpoints: Endpoints,
    /// Whether it answers this node directly.
    pub reachability: Reachability,
    /// The share of this node's pings that it does not answer, if it is lossy.
    pub loss_percent: Option<u8>,
    /// Set only for the local node, if it advertises a NAT address: an address of its own host.
    pub host_ip: Option<IpAddr>,
    /// Whether it runs on the same host as this node, so that both share a loopback interface.
    pub is_on_this_host: bool,
    /// Whether the member is suspect while its host still answers this node: the process is busy,
    /// and may recover.
    pub is_busy: bool,
    /// Whether the member is shown as left without having announced it. Either a user removed it,
    /// or this node dropped all members after losing a name conflict.
    pub is_forgotten: bool,
    /// Why it is down. None in every other state.
    pub down_cause: Option<DownCause>,
    /// When the member came up, went down or left. A suspicion does not change this time.
    pub since: Instant,
    /// Its tags and services. A departed member keeps them for the `record_retention`.
    pub record: Arc<Record>,
    /// False if `record` is empty because this node does not have the member's record.
    pub is_record_known: bool,
    /// Whether the member is this node.
    pub is_local: bool,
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
            loss_percent: None,
            host_ip: None,
            is_on_this_host: false,
            is_busy: false,
            is_forgotten: false,
            down_cause: None,
            since: Instant::default(),
            record: Record::nothing(),
            is_record_known: true,
            is_local: false,
        }
    }
}

/// A membership change, or a condition that needs an operator's attention.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Event {
    /// A member is up. The event includes its tags and services, unless `is_record_known` is false.
    Up(MemberView),
    /// A member is suspected. It still counts as up.
    Suspect(MemberView),
    /// A suspect member is busy: its host's kernel responds, but its process does not.
    Busy(MemberView),
    /// A member is no longer suspected.
    Recovered(MemberView),
    /// A member has failed.
    Down(MemberView),
    /// A member has left the cluster, or a user has removed a member that was down.
    Left(MemberView),
    /// A member's addresses, tags or services have changed while it was up. The list has at least
    /// one change. The member can be this node.
    Updated(MemberView, Vec<Change>),
    /// A member with services is up, but this node cannot reach it at any of its addresses.
    Unreachable(MemberView),
    /// An unreachable member is directly reachable again.
    Reachable(MemberView),
    /// A member with services loses many more datagrams than this node's other peers. Repeated if
    /// its `loss_percent` changes.
    Lossy(MemberView),
    /// A member is no longer lossy.
    LossEnded(MemberView),
    /// Members are missing and no peer responds, so this node may be isolated.
    CutOff,
    /// This node is no longer isolated.
    Reconnected,
    /// An incident that needs an operator's attention. [`Node::warnings`](crate::Node::warnings)
    /// returns the lasting conditions.
    Warning(Warning),
}

impl Event {
    /// Returns the member that the event is about, if any.
    pub const fn member(&self) -> Option<&MemberView> {
        match self {
            Self::Up(member)
            | Self::Suspect(member)
            | Self::Busy(member)
            | Self::Recovered(member)
            | Self::Down(member)
            | Self::Left(member)
            | Self::Updated(member, _)
            | Self::Unreachable(member)
            | Self::Reachable(member)
            | Self::Lossy(member)
            | Self::LossEnded(member) => Some(member),
            Self::CutOff | Self::Reconnected | Self::Warning(_) => None,
        }
    }
}

numbered! {
    /// Why a node stopped.
    #[non_exhaustive]
    pub enum StopReason {
        /// The node left the cluster on request.
        Left = 0 "left",
        /// The node was stopped without leaving, or its last handle was dropped.
        Stopped = 1 "stopped",
        /// The node panicked, or was killed by a simulated fault.
        Crashed = 2 "crashed",
    }
}

/// A node's connectivity to its cluster.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Connectivity {
    /// When the last datagram from another node arrived.
    pub last_heard: Option<Instant>,
    /// The state of the node.
    pub state: NodeState,
    /// When the state last changed, not counting the end of syncing and the stop.
    pub state_since: Instant,
    /// Whether this node was refused or lost its name, and has not been admitted since.
    pub is_refused: bool,
    /// Whether the node has no obstacle except that it has not synced with the peers that it had
    /// before its restart. It is ready only once it has given up on them.
    pub misses_former_peers: bool,
    /// Whether the node is ready without having met anybody, although a seed is silent. A cluster
    /// may exist behind a partition or a firewall.
    pub has_silent_seed: bool,
    /// Why the node is joining or stopped. None in every other state.
    pub not_ready: Option<NotReady>,
}

/// A snapshot of a node's counters and sizes.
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
    pub keys: Vec<KeyStatus>,
    /// The key whose cookie the driver has last reported as saved.
    pub saved_key: Option<KeyId>,
}
