//! Helpers for the partition and packet loss tests.

use crate::harness::{Cluster, secs, whenever_until};

/// Asserts that membership stays stable for 5 s. Allows `updated` events, because a member may
/// switch back to its preferred address.
#[track_caller]
pub(crate) fn stays_complete(cluster: &Cluster) {
    let marks = cluster.marks();
    whenever_until("nobody comes or goes", secs(5), || {
        let changes = cluster.changes_since(&marks);
        let mut lines = changes.iter().flat_map(|(_, lines)| lines);
        lines.all(|line| line.starts_with("updated"))
    });
}
