//! Conditions under which the guarantees about failure detection do not hold.

use std::fmt;
use std::net::{IpAddr, SocketAddr};

/// A lasting condition that weakens failure detection. `Display` gives the effect and the remedy.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Warning {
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
            Self::LifelinesDisabled => f.write_str(
                "lifelines are disabled, so a pause of this process looks like a dead host, and a crash takes seconds to detect: enable lifelines",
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
                "the tokio runtime that started this node has stalled, so the node acts as frozen until the runtime runs tasks again: look for a deadlock or a blocking call, or set Builder::watch_runtime(false) if the runtime is idle on purpose",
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
