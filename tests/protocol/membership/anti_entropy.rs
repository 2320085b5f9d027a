//! Anti-entropy: nodes find and repair differences between their views, even if datagrams are lost.

use chisme_sim::{SimCluster, few_seeds, millis, secs, seeds};

#[test]
#[ignore = "slow: a long simulation"]
fn hundreds_of_nodes_form_despite_loss() {
    for (nodes, loss) in [(300, 0.05), (300, 0.0), (512, 0.05)] {
        for seed in few_seeds(1, 3) {
            let mut cluster = SimCluster::new(seed);
            cluster.loss(loss);
            (0..nodes).for_each(|i| cluster.start(&format!("n{i}")));
            cluster.expect_complete_within(secs(5));
        }
    }
}

#[test]
#[ignore = "slow: a long simulation"]
fn newcomer_syncs_with_1000_nodes_in_seconds() {
    for seed in few_seeds(1, 2) {
        let mut cluster = SimCluster::builder().nodes(1_000).rng_seed(seed).acquainted();
        cluster.run_for(secs(5));
        let begun = cluster.now();
        cluster.start("late");
        cluster.expect_within(millis(500), "the newcomer knows all", |cluster| {
            cluster.up_view("late").len() == 1_000
        });
        cluster.expect_within(millis(2_500), "all know the newcomer", |cluster| {
            cluster.count("up late", begun) == 1_000
        });
    }
}

#[test]
#[ignore = "slow: a long simulation"]
fn joins_cause_few_sync_rounds() {
    for seed in seeds(3) {
        let mut cluster = SimCluster::new(seed);
        cluster.set_seed_nodes(&["n0"]);
        for n in 0..100 {
            cluster.start(&format!("n{n}"));
            cluster.run_for(millis(100));
        }
        // Anti-entropy must back off even while nodes keep joining. At its minimum interval of 200
        // ms, it would run 50 rounds in these 10 s.
        let rounds = cluster.counters("n0").sync_rounds;
        assert!(rounds <= 20, "seed {seed}: {rounds} rounds in 10 s");
        cluster.expect_complete_within(secs(1));
    }
}
