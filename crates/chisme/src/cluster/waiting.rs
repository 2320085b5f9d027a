//! Waits for members or services to become available.

use std::sync::Arc;
use std::time::Duration;

use super::handle::{Cluster, Stopped};
use crate::view::snapshot::Snapshot;

/// An error from [`Cluster::wait_for_members`] or [`Cluster::wait_for_services`].
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum WaitError {
    /// Too few members were up when the timeout expired.
    #[error("{live} of {wanted} members are up after {waited:?}")]
    Members {
        /// The requested number of members.
        wanted: usize,
        /// The number of members that are up, including this node.
        live: usize,
        /// The timeout.
        waited: Duration,
    },
    /// At least one of the services had no running instance when the timeout expired.
    #[error("no running instance of {} after {waited:?}", missing.join(", "))]
    Services {
        /// The services without a running instance.
        missing: Vec<String>,
        /// The timeout.
        waited: Duration,
    },
    /// The node has stopped.
    #[error(transparent)]
    Stopped(#[from] Stopped),
}

/// Methods that wait for members and services, for example at startup.
///
/// If the node is still syncing the member list, both methods wait until the sync finishes or the
/// timeout expires.
impl Cluster {
    /// Waits until `n` members are up, including this node, and returns that snapshot. The members
    /// have their tags and services, unless these are [unknown](crate::Member::is_record_known).
    ///
    /// Needs a tokio runtime with time enabled. Cancel safe.
    ///
    /// # Errors
    /// [`WaitError`] after `timeout`, or if the node has stopped.
    pub async fn wait_for_members(
        &self,
        n: usize,
        timeout: Duration,
    ) -> Result<Arc<Snapshot>, WaitError> {
        let snapshot = self.wait_for(timeout, &|snapshot| snapshot.live() >= n).await?;
        if snapshot.live() < n {
            return Err(WaitError::Members { wanted: n, live: snapshot.live(), waited: timeout });
        }
        Ok(snapshot)
    }

    /// Waits until each of these services has an [instance](Self::instances) that takes requests,
    /// and returns that snapshot. Local instances count too.
    ///
    /// Needs a tokio runtime with time enabled. Cancel safe.
    ///
    /// # Errors
    /// [`WaitError`] after `timeout`, with the missing services, or if the node has stopped.
    pub async fn wait_for_services(
        &self,
        services: &[&str],
        timeout: Duration,
    ) -> Result<Arc<Snapshot>, WaitError> {
        let snapshot = self.wait_for(timeout, &|now| missing(now, services).is_empty()).await?;
        let missing = missing(&snapshot, services);
        if !missing.is_empty() {
            return Err(WaitError::Services { missing, waited: timeout });
        }
        Ok(snapshot)
    }
}

/// Returns the services that have no available instance.
fn missing(snapshot: &Snapshot, services: &[&str]) -> Vec<String> {
    let mut missing = Vec::new();
    for &name in services {
        if snapshot.instances(name).is_empty() {
            missing.push(name.to_owned());
        }
    }
    missing
}
