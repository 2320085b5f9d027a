//! A three-node cluster, and a differently configured node that tries to join it.

use chisme_sim::{Setup, SimCluster, secs};

pub(crate) fn with_stranger(seed: u64, change: impl Fn(&mut Setup)) -> SimCluster {
    let mut cluster = SimCluster::of(3, seed);
    cluster.expect_complete_within(secs(5));
    cluster.record_datagrams();
    change(cluster.setup("stranger"));
    cluster.start("stranger");
    cluster
}
