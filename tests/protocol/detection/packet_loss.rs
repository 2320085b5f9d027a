//! Packet loss alone does not get a member declared down.

use chisme_sim::{SimCluster, few_seeds, millis, secs, seeds};

fn formed(nodes: usize, seed: u64) -> SimCluster {
    let mut cluster = SimCluster::of(nodes, seed);
    cluster.expect_complete_within(secs(5));
    cluster.run_for(secs(15) + millis(seed * 137 % 1_000));
    cluster
}

#[test]
#[ignore = "slow: a long simulation"]
fn ten_percent_loss_declares_nobody_down() {
    for seed in seeds(5) {
        let mut cluster = formed(16, seed);
        cluster.loss(0.1);
        let since = cluster.now();
        cluster.run_for(secs(120));
        assert_eq!(cluster.count_kind("down", since), 0);
        cluster.power_off("n5");
        cluster.expect_complete_within(secs(30));
    }
}

#[test]
#[ignore = "slow: a long simulation"]
fn loss_of_30_percent_causes_no_down() {
    for seed in few_seeds(2, 6) {
        let mut cluster = SimCluster::of(32, seed);
        cluster.expect_complete_within(secs(5));
        let since = cluster.now();
        cluster.loss(0.3);
        cluster.run_for(secs(120));
        assert_eq!(cluster.count_kind("down", since), 0, "seed {seed}");
    }
}
