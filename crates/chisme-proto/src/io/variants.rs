//! Constructors for the non-exhaustive types and variants that drivers and their tests create.
//!
//! They are free functions because methods would become part of the `chisme` crate's API.

use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use super::Warning;
use crate::counters::Rejection;
use crate::types::{DownCause, DownReason, NodeName};

/// Creates a [`Warning::SendFails`].
pub const fn send_fails(to: SocketAddr, error: String) -> Warning {
    Warning::SendFails { to, error }
}

/// Creates a [`Warning::OutOfDescriptors`].
pub const fn out_of_descriptors(error: String) -> Warning {
    Warning::OutOfDescriptors { error }
}

/// Creates a [`Warning::LifelinesFull`].
pub const fn lifelines_full(from: IpAddr) -> Warning {
    Warning::LifelinesFull { from }
}

/// Creates a [`Warning::FaultInjected`].
pub const fn fault_injected(blocked: Vec<SocketAddr>) -> Warning {
    Warning::FaultInjected { blocked }
}

/// Creates a [`Warning::Rejected`].
pub const fn rejected(from: SocketAddr, reason: Rejection, count: u64) -> Warning {
    Warning::Rejected { from, reason, count }
}

/// Creates a [`Warning::NameConflict`] between two other nodes.
pub const fn name_conflict(name: NodeName, holder: SocketAddr, claimant: SocketAddr) -> Warning {
    Warning::NameConflict { name, holder, claimant, ours: false }
}

/// Creates the cause of a failure that this node has detected.
pub const fn down_cause(reason: DownReason, silence: Duration) -> DownCause {
    DownCause::new(reason, silence)
}
