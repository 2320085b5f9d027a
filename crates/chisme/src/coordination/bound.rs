//! The upper bound for the number of participants: the candidates for a job, or the members that own the keys of a service.

use std::collections::BTreeSet;

use crate::{ChangeError, Instance, Service, Snapshot};

/// The greatest bound. Each participant pings half of the others.
pub const MAX_PARTICIPANTS: usize = 256;

/// The metadata key of the bound that a participant was started with.
pub(super) const BOUND_KEY: &str = "max_participants";

/// The metadata key of the number that a participant counts a majority of, which may exceed its bound.
pub(super) const COUNTED_KEY: &str = "counted";

/// Why a node cannot take part in an election or own keys.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum CoordinationError {
    /// The upper bound is 0, or more than [`MAX_PARTICIPANTS`].
    #[error("invalid bound {0}: expected a number from 1 to {MAX_PARTICIPANTS}")]
    Bound(usize),
    /// The name is invalid, this node takes part already, or it has stopped.
    #[error(transparent)]
    Change(#[from] ChangeError),
}

/// A mistake in the configuration that could allow two majorities. The largest number counts while it lasts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum BoundConflict {
    /// More participants run than the bound allows.
    #[error("{running} participants run, but the bound is {bound}: raise the bound")]
    Exceeded {
        /// The number of members that take part.
        running: usize,
        /// The largest bound that a participant has.
        bound: usize,
    },
    /// The participants were started with different bounds.
    #[error("the participants have bounds from {smallest} to {largest}: give all the same one")]
    Differs {
        /// The smallest bound.
        smallest: usize,
        /// The largest bound.
        largest: usize,
    },
    /// A participant is down that had a larger bound, or was one too many. It may only be cut off, so its number still counts.
    #[error(
        "the number {counted} still counts for a member that is down: forget that member if it will not return"
    )]
    Missing {
        /// The number of which a majority is needed.
        counted: usize,
    },
}

/// Adds a valid bound to the metadata of a service.
pub(super) fn with_bound(service: Service, bound: usize) -> Result<Service, CoordinationError> {
    if !(1..=MAX_PARTICIPANTS).contains(&bound) {
        return Err(CoordinationError::Bound(bound));
    }
    Ok(service.metadata(BOUND_KEY, &bound.to_string()))
}

/// Returns the instances of a service in any status, one for each member that is up.
pub(super) fn participants(snapshot: &Snapshot, name: &str) -> Vec<Instance> {
    let mut participants = Vec::new();
    for member in snapshot.members() {
        if let Some(service) = member.record.services.values().find(|one| one.name == name) {
            participants.push(Instance { member: member.clone(), service: service.clone() });
        }
    }
    participants
}

/// Returns the numbers that the participants publish under a metadata key.
pub(super) fn numbers(participants: &[Instance], key: &str) -> BTreeSet<usize> {
    participants.iter().filter_map(|one| one.service.metadata.get(key)?.parse().ok()).collect()
}

/// Returns the largest bound, or the number of participants if that is larger.
pub(super) fn largest(participants: &[Instance]) -> usize {
    numbers(participants, BOUND_KEY).pop_last().unwrap_or(0).max(participants.len())
}

pub(super) fn conflict(participants: &[Instance]) -> Option<BoundConflict> {
    let bounds = numbers(participants, BOUND_KEY);
    let (smallest, largest) = (*bounds.first()?, *bounds.last()?);
    if participants.len() > largest {
        return Some(BoundConflict::Exceeded { running: participants.len(), bound: largest });
    }
    if smallest < largest {
        return Some(BoundConflict::Differs { smallest, largest });
    }
    let counted = numbers(participants, COUNTED_KEY).pop_last()?;
    (counted > largest).then_some(BoundConflict::Missing { counted })
}
