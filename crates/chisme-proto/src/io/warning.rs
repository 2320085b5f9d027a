//! What needs an operator's attention.

use std::fmt;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use super::Refusal;
use crate::{NodeName, Rejection};

/// Something that needs an operator's attention. `Display` gives the effect and the remedy.
///
/// - The variants up to `Rejected` are *incidents*, which a node reports as events.
/// - The others are *lasting conditions*. A node's diagnostics list them for as long as they last.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Warning {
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
    /// A member's services are offered at an address that the member does not advertise, because it
    /// answers only there. That address is normally a NAT's, but it may be any host's that forwards
    /// the datagrams. Reported once for each process.
    #[non_exhaustive]
    UnadvertisedAddress {
        /// The member.
        peer: NodeName,
        /// The address at which the member answers.
        addr: SocketAddr,
    },
    /// A member consistently answers too slowly for the configured `down_after`, so it may be
    /// reported as down while it is still running. Repeated only if the suggested value increases.
    #[non_exhaustive]
    HighLatency {
        /// The slow member.
        peer: NodeName,
        /// The shortest round-trip time among the member's recent answers.
        round_trip: Duration,
        /// A `down_after` value that is long enough for this round-trip time.
        suggested: Duration,
    },
    /// Incoming datagrams were dropped. Reported at most once every ten seconds for each source.
    #[non_exhaustive]
    Rejected {
        /// The source address.
        from: SocketAddr,
        /// Why the last one was dropped.
        reason: Rejection,
        /// The number of dropped datagrams since the last such warning for this source.
        count: u64,
    },
    /// Lifelines are disabled on this node.
    LifelinesDisabled,
    /// This node could not open its TCP port.
    NotListening,
    /// TCP connections to a member keep failing, although the member is alive.
    #[non_exhaustive]
    TcpBlocked {
        /// The member's address.
        to: SocketAddr,
    },
    /// Connections from other hosts arrive through a proxy on this host, such as a mesh sidecar.
    #[non_exhaustive]
    ProxyIntercepts {
        /// The local address from which the proxy connects.
        from: IpAddr,
    },
    /// The kernel keeps refusing to send datagrams.
    #[non_exhaustive]
    SendFails {
        /// The destination of the latest failure.
        to: SocketAddr,
        /// The kernel's error message.
        error: String,
    },
    /// The process has recently run out of file descriptors.
    #[non_exhaustive]
    OutOfDescriptors {
        /// The kernel's error message.
        error: String,
    },
    /// The node keeps refusing TCP connections, because it has reached its limit.
    #[non_exhaustive]
    LifelinesFull {
        /// The source of the latest refused connection.
        from: IpAddr,
    },
    /// The application's runtime runs no tasks, so the node acts as frozen and its view is stale.
    RuntimeStalled,
    /// A member's process has come back from being down at least three times, each time within five
    /// minutes of the time before. It still gets requests while it is up. The warning ends five
    /// minutes after its last return.
    #[non_exhaustive]
    Flapping {
        /// The member.
        peer: NodeName,
        /// How often it has come back.
        returns: u32,
    },
    /// Like `Flapping`, for most of the members. The fault is then more likely this node's.
    #[non_exhaustive]
    MostMembersFlap {
        /// The number of members that keep coming back.
        members: usize,
    },
    /// A test or the demo has told this node to drop traffic.
    #[non_exhaustive]
    FaultInjected {
        /// The addresses whose traffic is dropped.
        blocked: Vec<SocketAddr>,
    },
}

impl fmt::Display for Warning {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NameConflict { name, holder, claimant, ours } => {
                let whose = if *ours { "this node's name" } else { "the same name" };
                write!(
                    f,
                    "name conflict: two live nodes use {whose}, {name}, at {holder} and {claimant}: rename or stop one of them"
                )
            }
            Self::Refused { peer, by_peer: true, reason } => write!(f, "refused by {peer}: {reason}"),
            Self::Refused { peer, by_peer: false, reason } => write!(f, "refused {peer}: {reason}"),
            Self::Unreached { advertised, observed } => {
                write!(f, "no member reaches this node at {advertised}, its advertised address")?;
                if let Some(observed) = observed {
                    write!(f, " (peers see it at {observed})")?;
                }
                f.write_str(": advertise an address that peers can reach")
            }
            Self::UnadvertisedAddress { peer, addr } => write!(
                f,
                "{peer} answers at none of its advertised addresses, so its services are offered at {}, which forwards to it: if that is its NAT, let it advertise {addr}, and otherwise exclude that host from the allowed networks",
                addr.ip()
            ),
            Self::HighLatency { peer, round_trip, suggested } => write!(
                f,
                "{peer} takes {} ms to answer, so running members may be reported down, and stay down: raise down_after to {suggested:?} on all nodes",
                round_trip.as_millis()
            ),
            Self::Rejected { from, reason, count } => {
                let noun = if *count == 1 { "datagram" } else { "datagrams" };
                write!(f, "{count} {noun} from {}{}", from.ip(), explain(*reason))
            }
            Self::LifelinesDisabled => f.write_str(
                "lifelines (idle TCP connections between nodes) are disabled, so a pause of this process looks like a dead host, and a crash takes seconds to detect: enable lifelines",
            ),
            Self::NotListening => f.write_str(
                "this node cannot listen on its TCP port, so its pauses and crashes look like a dead host: free the port and restart the node",
            ),
            Self::TcpBlocked { to } => write!(
                f,
                "TCP to the member at {to} is blocked, so pauses and crashes look like dead hosts: open TCP port {} between all members",
                to.port()
            ),
            Self::ProxyIntercepts { from } => write!(
                f,
                "a proxy intercepts this node's TCP port (members connect from {from}), so a dead host looks frozen and is detected late: exclude the port from the service mesh, inbound and outbound"
            ),
            Self::OutOfDescriptors { error } => write!(
                f,
                "this process has run out of file descriptors: {error}. Pauses and crashes of members look like dead hosts: raise the open file limit (ulimit -n), or look for a leak"
            ),
            Self::LifelinesFull { from } => write!(
                f,
                "this node's TCP port has reached its connection limit and refuses {from}, so a crash of this process may take seconds to detect: check who connects to the port"
            ),
            Self::RuntimeStalled => f.write_str(
                "the tokio runtime that started this node has stalled, so the node acts as frozen until the runtime runs tasks again: look for a deadlock, call tokio::task::yield_now in long loops, and move blocking calls to spawn_blocking. As a last resort, set Builder::watch_runtime(false), but then a deadlocked leader or key owner is never replaced",
            ),
            Self::Flapping { peer, returns } => write!(
                f,
                "{peer} is flapping: it has been down and come back {returns} times in a row without a restart, and its requests fail each time. Check its host for a loose cable, swapping, CPU throttling and long pauses, or put it into maintenance"
            ),
            Self::MostMembersFlap { members } => write!(
                f,
                "{members} members keep going down and coming back, which is most of the cluster, so the fault is probably near this node: check this host's cable, network card, switch port and load"
            ),
            Self::FaultInjected { blocked } => write!(
                f,
                "fault injection blocks all traffic with {blocked:?}: restart this node to end it"
            ),
            Self::SendFails { to, error } => write!(
                f,
                "cannot send to {to}: {error}. Members may be reported down: check this host's routes, firewall and neighbour table size"
            ),
        }
    }
}

/// Returns the end of the sentence about rejected datagrams.
const fn explain(reason: Rejection) -> &'static str {
    match reason {
        Rejection::UnknownKey | Rejection::BadTag => {
            " failed authentication: different cookie or cluster name?"
        }
        Rejection::WrongVersion => " with an unsupported protocol version: upgrade the older node",
        Rejection::NotAllowed => ", which is outside the allowed networks",
        Rejection::KeyChangeRefused => {
            " tried to change the keys with an old cookie, and had no effect"
        }
        _ => " dropped: malformed, or not chisme traffic",
    }
}
