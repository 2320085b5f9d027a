//! What a node tells its embedder of the members and of itself.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use super::Refusal;
use crate::{
    Counters, DownCause, Encryption, Endpoints, Instant, KeyStatus, MemberState, NodeName,
    NodeState, NotReady, Reachability, Record, Rejection, Session,
};

/// The limit of source addresses with reports of their own about rejected datagrams.
pub const MAX_REJECTION_SOURCES: usize = 256;

/// One member as this node sees it.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct MemberView {
    /// Its name.
    pub name: NodeName,
    /// Its state.
    pub state: MemberState,
    /// The run of its process. A restart begins a new one.
    pub session: Session,
    /// Its addresses. Its services are offered at the first one of each family, which is where it answers this node.
    pub endpoints: Endpoints,
    /// Whether it answers this node directly.
    pub reachability: Reachability,
    /// Only for this node itself, if it advertises the address of a NAT: an address that its own host has.
    pub host_ip: Option<IpAddr>,
    /// Whether it is suspected, and the kernel of its host answers this node: the process is busy, and may come back.
    pub is_busy: bool,
    /// Whether it is shown as left although it has not announced its exit: a user has removed it, or this node has lost its
    /// name and with it all members.
    pub is_forgotten: bool,
    /// Why it is down. None in every other state.
    pub down_cause: Option<DownCause>,
    /// Since when it is up, down or left. A suspicion does not change that.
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

/// A change of the node's view, or something that an operator should see.
///
/// For one member, `Up` alternates with `Down` or `Left`. `Suspect`, `Busy` and `Recovered` come between.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Event {
    /// A member is up.
    Up(MemberView),
    /// A member is suspected. It still counts as up.
    Suspect(MemberView),
    /// A suspected member is busy: the kernel of its host answers, but its process does not. It has more time than others.
    Busy(MemberView),
    /// A member has refuted the suspicion.
    Recovered(MemberView),
    /// A member has failed. [`MemberView::down_cause`] says why.
    Down(MemberView),
    /// A member has left. Or it was down before, and a user has said that it will not return.
    Left(MemberView),
    /// The endpoints or the record of a member have changed while it was up.
    Updated(MemberView),
    /// A member with services is up, but answers this node at none of its addresses.
    Unreachable(MemberView),
    /// An unreachable member answers this node directly again.
    Reachable(MemberView),
    /// The endpoints or the record of this node have changed.
    SelfUpdated(MemberView),
    /// Members are missing, and nobody answers this node: it may be cut off.
    CutOff,
    /// This node is no longer cut off: a member answers again, or none is unreachable.
    Reconnected,
    /// Two live nodes have one name.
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
    /// No member reaches this node at the address that it was told to advertise.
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

/// How well a node reaches others.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Connectivity {
    /// When the last datagram of another node came.
    pub last_heard: Option<Instant>,
    /// What the node knows of its cluster.
    pub state: NodeState,
    /// Whether a node has refused this one, or it has lost its name, and none has let it in since.
    pub is_refused: bool,
    /// Whether the node has once had the same members and records as a peer. That follows up to a few seconds after its join.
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
    /// The keys that open datagrams, the one that seals first.
    #[doc(hidden)]
    pub keys: Vec<KeyStatus>,
    /// The encryption setting.
    pub encryption: Encryption,
}
