//! Estimates the memory that a long response keeps alive while its client reads it.
//!
//! A list is built from one snapshot, which costs nothing while that snapshot is current. Once it
//! is replaced, the responses that share it split the cost of its member table and of the records
//! that have changed since.

use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use chisme::internal::{MemberExt, SnapshotExt};
use chisme::{Cluster, Instance, Member, Snapshot};

use crate::agent::catalog::listed_member;

/// The minimum time between measurements. Measuring is expensive because it compares every member
/// across two snapshots.
const MEASURE_INTERVAL: Duration = Duration::from_secs(1);

/// The approximate size of one entry in a snapshot's service index, allowing for half-empty map
/// nodes.
const INDEX_BYTES_PER_SERVICE: usize = 48;

/// A response extension that tracks the memory held by the body, excluding its current chunk.
#[derive(Clone)]
pub(super) struct ResponseMemory {
    cluster: Cluster,
    snapshot: Weak<Snapshot>,
    own_bytes: usize,
    snapshot_bytes: usize,
    measured: Instant,
}

impl ResponseMemory {
    /// Creates an estimate for a body that holds `cluster`'s current snapshot and `own_bytes` bytes
    /// of other data.
    pub(super) fn new(cluster: &Cluster, snapshot: &Arc<Snapshot>, own_bytes: usize) -> Self {
        Self {
            cluster: cluster.clone(),
            snapshot: Arc::downgrade(snapshot),
            own_bytes,
            snapshot_bytes: 0,
            measured: Instant::now(),
        }
    }

    pub(super) fn bytes(&self) -> usize {
        self.own_bytes + self.snapshot_bytes / self.snapshot.strong_count().max(1)
    }

    /// Updates the estimate, at most once per [`MEASURE_INTERVAL`].
    pub(super) fn measure(&mut self) {
        if self.measured.elapsed() < MEASURE_INTERVAL {
            return;
        }
        self.measured = Instant::now();
        if let Some(snapshot) = self.snapshot.upgrade() {
            self.snapshot_bytes = outdated_bytes(&snapshot, &self.cluster.snapshot());
        }
    }
}

/// Estimates how much of `old`'s memory is not shared with `current`.
fn outdated_bytes(old: &Arc<Snapshot>, current: &Arc<Snapshot>) -> usize {
    if Arc::ptr_eq(old, current) {
        return 0;
    }
    let mut bytes = size_of_val(old.members()) + size_of_val(old.departed());
    bytes += size_of_val(old.retained().members);
    for name in old.listed_services() {
        let instances = old.all_instances(name);
        bytes += INDEX_BYTES_PER_SERVICE;
        if !std::ptr::eq(instances, current.all_instances(name)) {
            // The index stores a `u64` hash seed for each instance.
            bytes += instances.len() * size_of::<(Instance, u64)>();
        }
    }
    for member in old.members().iter().chain(old.retained().members) {
        let (name, record) = (&member.name, member.record());
        let is_current =
            listed_member(current, name).is_some_and(|now| Arc::ptr_eq(now.record(), record));
        if !is_current {
            // Split the record's size among the snapshots that hold it, not counting the extra
            // reference from the service index.
            let holders = Arc::strong_count(record) - usize::from(!record.services.is_empty());
            bytes += size_of::<Member>() + record.memory_size() / holders.max(1);
        }
    }
    bytes
}

#[cfg(test)]
mod tests {
    use chisme::internal::Record;
    use chisme::test_util::{MemberFixture, SnapshotFixture};

    use super::*;

    fn member(name: &str, tag_bytes: usize) -> Member {
        let mut member = Member::started(name, 1);
        let tags = [("tag", "x".repeat(tag_bytes))].into();
        member.set_record(Record::default().with_tags(tags).into());
        member
    }

    #[test]
    fn only_records_that_have_changed_count() {
        let unchanged = member("a@h", 100_000);
        let old = Arc::new(Snapshot::new(unchanged.clone(), [member("b@h", 10_000)]));
        let current = Arc::new(Snapshot::new(unchanged, [member("b@h", 1)]));
        assert_eq!(outdated_bytes(&current, &current), 0);
        let bytes = outdated_bytes(&old, &current);
        assert!((10_000..20_000).contains(&bytes), "{bytes}");
    }
}
