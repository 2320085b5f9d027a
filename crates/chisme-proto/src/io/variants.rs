//! Constructors for the opaque or non-exhaustive types and variants that drivers and their tests
//! create.
//!
//! They are free functions because methods would become part of the `chisme` crate's API.

use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use super::Warning;
use crate::counters::Rejection;
use crate::types::{DownCause, DownReason, NodeName, Session, VersionRange};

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

/// Creates the session of a process from its start time and random bits. Uses 42 bits of
/// `unix_millis`, which is enough until the year 2109, and 22 bits of `random`.
pub const fn session(unix_millis: u64, random: u32) -> Session {
    Session::new(unix_millis, random)
}

/// Creates the range of protocol versions from `min` to `max`, inclusive.
pub const fn version_range(min: u8, max: u8) -> VersionRange {
    VersionRange { min, max }
}
