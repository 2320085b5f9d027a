//! Partitions: one-way, bridged, overlapping and flapping.

use chisme_sim::secs;

use super::fixtures::{MAX_LATENCY, cluster_of, cluster_of_two, reached, received};

#[test]
fn one_way_cut_keeps_reverse_direction_open() {
    for seed in 0..3 {
        let mut cluster = cluster_of_two(seed);
        cluster.begin_fault("partition_oneway = { from = 'node[0]', to = 'rest' }");
        cluster.run_for(MAX_LATENCY);
        let before = ["n0", "n1"].map(|label| received(&cluster.counters(label)));
        cluster.run_for(secs(10));
        let after = ["n0", "n1"].map(|label| received(&cluster.counters(label)));
        assert_eq!(after[1], before[1], "seed {seed}: n1 receives nothing");
        assert!(after[0] > before[0] + 5, "seed {seed}: n0 receives from n1");
    }
}

#[test]
fn only_the_bridge_reaches_both_halves() {
    for seed in 0..3 {
        let mut cluster = cluster_of(7, seed);
        cluster.begin_fault("partition = { bridge = 'node[3]' }");
        let reached = reached(&mut cluster, 7);
        for node in [0, 1, 2] {
            let others: Vec<usize> = (0..4).filter(|&other| other != node).collect();
            assert_eq!(reached[node], others, "seed {seed}, n{node}");
        }
        assert_eq!(reached[3], [0, 1, 2, 4, 5, 6], "seed {seed}, the bridge");
        for node in [4, 5, 6] {
            let others: Vec<usize> = (3..7).filter(|&other| other != node).collect();
            assert_eq!(reached[node], others, "seed {seed}, n{node}");
        }
    }
}

#[test]
fn majorities_consist_of_nearest_ring_neighbors() {
    for (nodes, reach) in [(5, 1), (8, 2), (9, 2)] {
        let mut cluster = cluster_of(nodes, 14);
        cluster.begin_fault("partition = { majorities = true }");
        let reached = reached(&mut cluster, nodes);
        for (node, others) in reached.iter().enumerate() {
            assert!(others.len() + 1 > nodes / 2, "n{node} of {nodes} reaches {others:?}");
            let near = |other: usize| {
                let apart = node.abs_diff(other);
                (1..=reach).contains(&apart.min(nodes - apart))
            };
            let nearest: Vec<usize> = (0..nodes).filter(|&other| near(other)).collect();
            assert_eq!(*others, nearest, "n{node} of {nodes}");
        }
    }
}

#[test]
fn flip_flop_cuts_every_other_period() {
    for ingress in [true, false] {
        let mut cluster = cluster_of_two(15);
        let fault =
            format!("flip_flop = {{ nodes = 'node[1]', period = '4s', ingress = {ingress} }}");
        cluster.begin_fault(fault.as_str());
        for turn in 0..4 {
            cluster.run_for(MAX_LATENCY);
            let before = ["n0", "n1"].map(|label| received(&cluster.counters(label)));
            cluster.run_for(secs(4) - MAX_LATENCY);
            let after = ["n0", "n1"].map(|label| received(&cluster.counters(label)));
            let receives = [0, 1].map(|n| after[n] > before[n]);
            let cut = [ingress, false];
            let expected = if turn % 2 == 0 { cut } else { [true, true] };
            assert_eq!(receives, expected, "turn {turn}, ingress = {ingress}");
        }
    }
}
