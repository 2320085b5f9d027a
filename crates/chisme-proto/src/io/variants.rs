//! Constructors for the non-exhaustive variants that drivers and their tests create.
//!
//! They are free functions because methods would become part of the `chisme` crate's API.

use std::net::{IpAddr, SocketAddr};

use super::{Event, Warning};
use crate::counters::Rejection;
use crate::types::NodeName;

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

/// Creates an [`Event::Rejected`].
pub const fn rejected<M, S>(from: SocketAddr, reason: Rejection, count: u64) -> Event<M, S> {
    Event::Rejected { from, reason, count }
}

/// Creates an [`Event::NameConflict`] between two other nodes.
pub const fn name_conflict<M, S>(
    name: NodeName,
    holder: SocketAddr,
    claimant: SocketAddr,
) -> Event<M, S> {
    Event::NameConflict { name, holder, claimant, ours: false }
}
