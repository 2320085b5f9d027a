//! The upper bound on the number of participants (leader candidates or key owners), which sets the
//! quorum size.

use std::collections::BTreeSet;

use crate::{ChangeError, Instance, Service, Snapshot};

/// The largest allowed bound. Each participant pings half of the others.
pub const MAX_PARTICIPANTS: usize = 256;

/// The metadata key of the bound that a participant was started with.
pub(super) const BOUND_KEY: &str = "max_participants";

/// The metadata key of the number that a participant counts a majority of, which may exceed its bound.
pub(super) const COUNTED_KEY: &str = "counted";

/// An error from [`Cluster::lead`](crate::Cluster::lead) or
/// [`Cluster::own_keys`](crate::Cluster::own_keys).
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum CoordinationError {
    /// The upper bound is 0, or more than [`MAX_PARTICIPANTS`].
    #[error("invalid bound {0}: expected a number from 1 to {MAX_PARTICIPANTS}")]
    Bound(usize),
    /// The name is invalid, or this node already participates or has stopped.
    #[error(transparent)]
    Change(#[from] ChangeError),
}

/// A misconfiguration that could allow two majorities. While it lasts, the quorum is based on the
/// largest number.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum BoundConflict {
    /// More participants are running than the bound allows.
    #[error("{running} participants are running, but the bound is {bound}: raise the bound")]
    Exceeded {
        /// The number of participants.
        running: usize,
        /// The largest bound that a participant has.
        bound: usize,
    },
    /// The participants were started with different bounds.
    #[error("the participants have bounds from {smallest} to {largest}: use the same bound")]
    Differs {
        /// The smallest bound.
        smallest: usize,
        /// The largest bound.
        largest: usize,
    },
    /// A down participant had a larger bound, or exceeded the bound. It may only be partitioned, so
    /// its number still applies.
    #[error(
        "the quorum is still based on {counted} participants because of a down member: forget that member if it will not return"
    )]
    Missing {
        /// The number of participants on which the quorum is based.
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
