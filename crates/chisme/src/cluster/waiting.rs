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
    /// Services had no running instance when the timeout expired.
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

/// Waiting for members and services, for example at startup.
impl Cluster {
    /// Waits until `n` members are up, including this node, and returns that snapshot. Cancel safe.
    ///
    /// # Errors
    /// [`WaitError`] after `timeout`, or if the node has stopped.
    pub async fn wait_for_members(
        &self,
        n: usize,
        timeout: Duration,
    ) -> Result<Arc<Snapshot>, WaitError> {
        let enough = self.wait_for(|snapshot| snapshot.live() >= n);
        match tokio::time::timeout(timeout, enough).await {
            Ok(snapshot) => Ok(snapshot?),
            Err(_) => {
                let live = self.snapshot().live();
                Err(WaitError::Members { wanted: n, live, waited: timeout })
            }
        }
    }

    /// Waits until each of these services has a running instance, and returns that snapshot. Local
    /// instances count too. Cancel safe.
    ///
    /// # Errors
    /// [`WaitError`] after `timeout`, with the missing services, or if the node has stopped.
    pub async fn wait_for_services(
        &self,
        services: &[&str],
        timeout: Duration,
    ) -> Result<Arc<Snapshot>, WaitError> {
        let all = self.wait_for(|snapshot| missing(snapshot, services).is_empty());
        match tokio::time::timeout(timeout, all).await {
            Ok(snapshot) => Ok(snapshot?),
            Err(_) => {
                let missing = missing(&self.snapshot(), services);
                Err(WaitError::Services { missing, waited: timeout })
            }
        }
    }

    async fn wait_for(&self, holds: impl Fn(&Snapshot) -> bool) -> Result<Arc<Snapshot>, Stopped> {
        let mut snapshots = self.channels().snapshots.clone();
        loop {
            let published = snapshots.get_and_mark();
            if !published.is_member() {
                return Err(Stopped);
            }
            if holds(&published.snapshot) {
                return Ok(published.snapshot);
            }
            // While somebody holds a snapshot, the next change copies all members.
            drop(published);
            snapshots.changed().await.map_err(|_| Stopped)?;
        }
    }
}

/// Returns the services without a running instance.
fn missing(snapshot: &Snapshot, services: &[&str]) -> Vec<String> {
    let mut missing = Vec::new();
    for &name in services {
        if snapshot.instances(name).is_empty() {
            missing.push(name.to_owned());
        }
    }
    missing
}
