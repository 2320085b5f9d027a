//! Nodes join through seeds, and all views become complete.

use chisme_sim::{SimCluster, few_seeds, millis, secs, seeds};

/// Checks that every node reported exactly one `Up` event per peer and nothing else.
fn assert_only_ups(cluster: &SimCluster, nodes: usize) {
    let start = chisme_proto::Instant::default();
    let ups = cluster.count_kind("up", start);
    assert_eq!(ups, nodes * (nodes - 1), "each of {nodes} nodes reports each other one up, once");
    assert_eq!(cluster.count_kind("down", start) + cluster.count_kind("suspect", start), 0);
}

#[test]
fn few_nodes_join_through_one_seed() {
    for seed in few_seeds(8, 40) {
        for nodes in [2, 3, 7] {
            let mut cluster = SimCluster::of(nodes, seed);
            cluster.expect_complete_within(secs(5));
            cluster.run_for(secs(10));
            cluster.assert_complete();
            assert_only_ups(&cluster, nodes);
        }
    }
}

#[test]
#[ignore = "slow: a long simulation"]
fn cluster_of_32_forms_within_five_seconds() {
    for seed in few_seeds(4, 20) {
        let mut cluster = SimCluster::of(32, seed);
        cluster.expect_complete_within(secs(5));
        cluster.run_for(secs(20));
        cluster.assert_complete();
        assert_only_ups(&cluster, 32);
    }
}

#[test]
#[ignore = "slow: a long simulation"]
fn cluster_of_100_forms() {
    for seed in seeds(3) {
        let mut cluster = SimCluster::of(100, seed);
        cluster.expect_complete_within(secs(120));
        assert_only_ups(&cluster, 100);
    }
}

#[test]
fn lone_node_tries_every_seed_in_turn() {
    for seed in few_seeds(2, 10) {
        let mut cluster = SimCluster::new(seed);
        let dead: Vec<String> = (0..39).map(|n| format!("dead{n}")).collect();
        dead.iter().for_each(|label| _ = cluster.setup(label));
        cluster.start("live");
        let all = dead.iter().map(String::as_str).chain(["live"]);
        cluster.set_seed_nodes(&all.collect::<Vec<_>>());
        cluster.start("new");
        // A node dials only some of its seeds per lookup, so it may need several lookups to reach
        // the live seed.
        cluster.expect_complete_within(secs(95));
    }
}

#[test]
fn nodes_join_when_their_seed_starts_later() {
    for seed in few_seeds(4, 20) {
        let mut cluster = SimCluster::new(seed);
        cluster.setup("n0");
        for label in ["n1", "n2", "n3", "n4"] {
            cluster.start(label);
        }
        cluster.run_for(secs(60));
        assert!(cluster.up_view("n1").is_empty());
        cluster.start("n0");
        cluster.expect_complete_within(secs(25));
    }
}

#[test]
fn node_joins_after_its_seeds_are_corrected() {
    for seed in few_seeds(4, 20) {
        let mut cluster = SimCluster::of(4, seed);
        cluster.expect_complete_within(secs(5));
        cluster.setup("late").seeds = Some(vec!["not-there".to_owned()]);
        cluster.start("late");
        cluster.run_for(secs(45));
        assert!(cluster.up_view("late").is_empty());
        cluster.setup("late").seeds = Some(vec!["n2".to_owned()]);
        cluster.expect_complete_within(secs(25));
    }
}

#[test]
fn nodes_started_in_turn_know_each_other() {
    for seed in few_seeds(2, 10) {
        let mut cluster = SimCluster::new(seed);
        cluster.set_seed_nodes(&["n0", "n1", "n2"]);
        for i in 0..24 {
            cluster.start(&format!("n{i}"));
            cluster.run_for(millis(500));
        }
        cluster.expect_complete_within(secs(3));
        assert_only_ups(&cluster, 24);
    }
}

#[test]
fn own_and_dead_seed_addresses_are_harmless() {
    for seed in few_seeds(4, 20) {
        let mut cluster = SimCluster::new(seed);
        cluster.setup("dead");
        cluster.set_seed_nodes(&["dead", "n0", "n1", "n2", "n3"]);
        (0..4).for_each(|i| cluster.start(&format!("n{i}")));
        cluster.expect_complete_within(secs(5));
        assert_only_ups(&cluster, 4);
    }
}

#[test]
fn ipv6_cluster_forms() {
    for seed in few_seeds(2, 10) {
        let mut cluster = SimCluster::new(seed);
        for i in 0..5 {
            let label = format!("n{i}");
            cluster.move_to(&label, &format!("[fd00::{}]:4747", i + 1));
            cluster.start(&label);
        }
        cluster.expect_complete_within(secs(5));
    }
}

#[test]
fn dual_stack_member_has_both_addresses() {
    for seed in few_seeds(2, 10) {
        let mut cluster = SimCluster::new(seed);
        for i in 0..6 {
            let label = format!("n{i}");
            let v6 = format!("[fd00::{}]:4747", i + 1).parse().expect("an address");
            cluster.setup(&label).addresses.push(v6);
            cluster.start(&label);
        }
        cluster.expect_complete_within(secs(5));
        let member = cluster.member("n1", "n2").expect("a member");
        assert_eq!(member.endpoints.iter().count(), 2, "{member:?}");
    }
}

#[test]
fn cluster_forms_at_twenty_percent_loss() {
    for seed in few_seeds(4, 20) {
        let mut cluster = SimCluster::new(seed);
        cluster.loss(0.2);
        cluster.network().duplicate = 0.05;
        (0..10).for_each(|i| cluster.start(&format!("n{i}")));
        cluster.expect_complete_within(secs(60));
    }
}

#[test]
fn acquainted_cluster_is_quiet_from_the_start() {
    let mut cluster = SimCluster::builder().nodes(12).rng_seed(3).acquainted();
    assert_eq!(cluster.elapsed(), secs(0));
    cluster.assert_complete();
    assert!(cluster.log("n5").events.is_empty());
    let begun = cluster.now();
    cluster.run_for(secs(60));
    cluster.assert_complete();
    cluster.assert_quiet(begun, &[]);
    // Crashes and restarts are detected as in any other cluster.
    let crash = cluster.now();
    cluster.power_off("n4");
    cluster.expect_within(secs(30), "all nodes report the crash", |cluster| {
        cluster.count("down n4", crash) == 11
    });
    cluster.start("n4");
    cluster.expect_complete_within(secs(30));
    cluster.start("n12");
    cluster.expect_complete_within(secs(30));
}

#[test]
fn nodes_started_together_spread_their_probes() {
    let mut cluster = SimCluster::builder().nodes(40).rng_seed(5).acquainted();
    let probes = |cluster: &SimCluster| -> u64 {
        (0..40).map(|n| cluster.counters(&format!("n{n}")).probes_sent).sum()
    };
    // Skip the first probe period, during which foca sends no probes.
    cluster.run_for(secs(1));
    let mut tenths = Vec::new();
    for _ in 0..10 {
        let before = probes(&cluster);
        cluster.run_for(millis(100));
        tenths.push(probes(&cluster) - before);
    }
    assert!(tenths.iter().sum::<u64>() >= 40, "each probes once a second: {tenths:?}");
    assert!(tenths.iter().all(|&pings| pings <= 12), "a few at a time: {tenths:?}");
}
