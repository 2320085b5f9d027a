//! What the tests of partitions and packet loss share.

use crate::harness::{Cluster, secs, whenever_until};

/// Checks that nobody comes or goes again. Members may return to the address that they name first, which an `updated` tells.
#[track_caller]
pub(crate) fn stays_complete(cluster: &Cluster) {
    let marks = cluster.marks();
    whenever_until("nobody comes or goes", secs(5), || {
        let changes = cluster.changes_since(&marks);
        let mut lines = changes.iter().flat_map(|(_, lines)| lines);
        lines.all(|line| line.starts_with("updated"))
    });
}
