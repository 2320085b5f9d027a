//! Events and status that a node reports about its members and itself.

use std::convert::Infallible;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use super::Refusal;
use crate::types::numbered;
use crate::{
    Change, Counters, DownCause, Encryption, Endpoints, Instant, KeyId, KeyStatus, MemberState,
    NodeName, NodeState, NotReady, Reachability, Record, Rejection, Session,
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
///
/// `M` is the type of a member, and `S` that of a snapshot. A [`Node`](crate::Node) reports neither
/// `Snapshot`, `Lagged` nor `Stopped`: an event stream adds them for its reader.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Event<M = MemberView, S = Infallible> {
    /// The current view. Sent as the first event, and after every `Lagged`. No `Up` is sent for the
    /// members in it.
    Snapshot(S),
    /// A member is up. The event includes its tags and services, unless `is_record_known` is false.
    Up(M),
    /// A member is suspected. It still counts as up.
    Suspect(M),
    /// A suspect member is busy: its host's kernel responds, but its process does not. It is likely
    /// to recover, and gets extra time to refute the suspicion.
    Busy(M),
    /// A member is no longer suspected.
    Recovered(M),
    /// A member has failed. The event includes its last known tags and services, and `down_cause`
    /// gives the reason.
    Down(M),
    /// A member has left the cluster, or a user has removed a member that was down. The event
    /// includes the member's last known tags and services.
    Left(M),
    /// A member's addresses, tags or services have changed while it was up. The list has at least
    /// one change. The member can be this node (`is_local`).
    Updated(M, Vec<Change>),
    /// A member with services is up, but this node cannot reach it at any of its addresses. Its
    /// instances are in doubt.
    Unreachable(M),
    /// An unreachable member is directly reachable again.
    Reachable(M),
    /// Members are missing and no peer responds, so this node may be isolated.
    CutOff,
    /// This node is no longer isolated, because a member has responded or no members are missing
    /// any more.
    Reconnected,
    /// Two live nodes have the same name.
    #[non_exhaustive]
    NameConflict {
        /// The contested name.
        name: NodeName,
        /// The address of the node that has the name.
        holder: SocketAddr,
        /// The address of the node that is trying to claim the name.
        claimant: SocketAddr,
        /// Whether the contested name is this node's own.
        ours: bool,
    },
    /// This node has refused a peer, or a peer has refused this node.
    #[non_exhaustive]
    Refused {
        /// The peer's address.
        peer: SocketAddr,
        /// Whether the peer has refused this node.
        by_peer: bool,
        /// The reason.
        reason: Refusal,
    },
    /// No member can reach this node at the address that it is configured to advertise. When this
    /// node contacts a member, that member replies to the datagram's source address instead.
    #[non_exhaustive]
    Unreached {
        /// The advertised address.
        advertised: SocketAddr,
        /// The address at which members see this node, if one has answered.
        observed: Option<SocketAddr>,
    },
    /// A member consistently answers too slowly for the configured `down_after`, so it may be
    /// reported as down while it is still running. The event is emitted again only if the suggested
    /// value increases.
    #[non_exhaustive]
    HighLatency {
        /// The slow member.
        peer: NodeName,
        /// The shortest round-trip time among the member's recent answers.
        round_trip: Duration,
        /// A `down_after` value that is long enough for this round-trip time.
        suggested: Duration,
    },
    /// Incoming datagrams were dropped. This event is emitted at most once every ten seconds for
    /// each source.
    #[non_exhaustive]
    Rejected {
        /// The source address.
        from: SocketAddr,
        /// Why the last one was dropped.
        reason: Rejection,
        /// The number of dropped datagrams since the last such event for this source.
        count: u64,
    },
    /// The reader has fallen behind and has lost this many events. A `Snapshot` follows.
    Lagged(u64),
    /// The node has stopped. This is the last event.
    Stopped(StopReason),
}

impl<M, S> Event<M, S> {
    /// Returns the member that the event is about, if any.
    pub const fn member(&self) -> Option<&M> {
        match self {
            Self::Up(member)
            | Self::Suspect(member)
            | Self::Busy(member)
            | Self::Recovered(member)
            | Self::Down(member)
            | Self::Left(member)
            | Self::Updated(member, _)
            | Self::Unreachable(member)
            | Self::Reachable(member) => Some(member),
            Self::Snapshot(_)
            | Self::CutOff
            | Self::Reconnected
            | Self::NameConflict { .. }
            | Self::Refused { .. }
            | Self::Unreached { .. }
            | Self::HighLatency { .. }
            | Self::Rejected { .. }
            | Self::Lagged(_)
            | Self::Stopped(_) => None,
        }
    }
}

/// Converts an event's member to another type.
pub fn map_event<M, S>(event: Event, convert: &dyn Fn(MemberView) -> M) -> Event<M, S> {
    match event {
        Event::Up(member) => Event::Up(convert(member)),
        Event::Suspect(member) => Event::Suspect(convert(member)),
        Event::Busy(member) => Event::Busy(convert(member)),
        Event::Recovered(member) => Event::Recovered(convert(member)),
        Event::Down(member) => Event::Down(convert(member)),
        Event::Left(member) => Event::Left(convert(member)),
        Event::Updated(member, changes) => Event::Updated(convert(member), changes),
        Event::Unreachable(member) => Event::Unreachable(convert(member)),
        Event::Reachable(member) => Event::Reachable(convert(member)),
        Event::CutOff => Event::CutOff,
        Event::Reconnected => Event::Reconnected,
        Event::NameConflict { name, holder, claimant, ours } => {
            Event::NameConflict { name, holder, claimant, ours }
        }
        Event::Refused { peer, by_peer, reason } => Event::Refused { peer, by_peer, reason },
        Event::Unreached { advertised, observed } => Event::Unreached { advertised, observed },
        Event::HighLatency { peer, round_trip, suggested } => {
            Event::HighLatency { peer, round_trip, suggested }
        }
        Event::Rejected { from, reason, count } => Event::Rejected { from, reason, count },
        Event::Lagged(lost) => Event::Lagged(lost),
        Event::Stopped(reason) => Event::Stopped(reason),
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
    /// Whether the node is ready, but has not met the peers that it had before its restart.
    pub misses_former_peers: bool,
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
    /// The encryption setting.
    pub encryption: Encryption,
}
