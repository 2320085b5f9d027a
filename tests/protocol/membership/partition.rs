//! Partitions: after the network heals, all views are complete again. Nodes report only members
//! that were unreachable.

use std::collections::BTreeSet;
use std::time::Duration;

use chisme_proto::{Event, Instant, NodeState};
use chisme_sim::{SimCluster, few_seeds, millis, secs, seeds};

fn formed(nodes: usize, seed: u64) -> SimCluster {
    let mut cluster = SimCluster::of(nodes, seed);
    cluster.expect_complete_within(secs(5));
    cluster.run_for(secs(10) + millis(seed * 271 % 1_000));
    cluster
}

fn labels(range: std::ops::Range<usize>) -> Vec<String> {
    range.map(|i| format!("n{i}")).collect()
}

fn borrowed(labels: &[String]) -> Vec<&str> {
    labels.iter().map(String::as_str).collect()
}

/// Asserts that each node in `side` reported exactly one `Down` and one `Up` event for each node in
/// `other`, and neither event for the nodes on its own side.
fn assert_lost_and_regained(
    cluster: &SimCluster,
    side: &[String],
    other: &[String],
    since: Instant,
) {
    for label in side {
        let seen = cluster.comings_and_goings(label, since);
        let expected: BTreeSet<String> = other
            .iter()
            .flat_map(|label| [format!("down {label}"), format!("up {label}")])
            .collect();
        let seen_once: BTreeSet<String> = seen.iter().cloned().collect();
        if seen_once != expected || seen.len() != expected.len() {
            let surplus: Vec<_> = seen_once.difference(&expected).collect();
            let missing: Vec<_> = expected.difference(&seen_once).collect();
            cluster.fail(&format!(
                "{label} reports {} changes, expected {}; surplus {surplus:?}, missing {missing:?}",
                seen.len(),
                expected.len()
            ));
        }
    }
}

fn cut_and_heal(nodes: usize, inside: usize, seed: u64) {
    let mut cluster = formed(nodes, seed);
    let (a, b) = (labels(0..inside), labels(inside..nodes));
    let since = cluster.now();
    cluster.partition(&borrowed(&a));
    cluster.expect_within(secs(60), "each side sees only itself", |c| {
        c.running().iter().all(|label| {
            let side = if a.contains(label) { &a } else { &b };
            c.up_view(label).len() + 1 == side.len()
        })
    });
    cluster.run_for(secs(20));
    cluster.heal();
    cluster.expect_complete_within(secs(60));
    cluster.run_for(secs(60));
    cluster.assert_complete();
    assert_lost_and_regained(&cluster, &a, &b, since);
    assert_lost_and_regained(&cluster, &b, &a, since);
}

#[test]
fn two_nodes_merge_after_partition() {
    few_seeds(8, 40).for_each(|seed| cut_and_heal(2, 1, seed));
}

#[test]
#[ignore = "slow: a long simulation"]
fn equal_halves_merge() {
    few_seeds(4, 20).for_each(|seed| cut_and_heal(16, 8, seed));
}

#[test]
#[ignore = "slow: a long simulation"]
fn halves_of_32_nodes_merge() {
    seeds(5).for_each(|seed| cut_and_heal(32, 16, seed));
}

#[test]
#[ignore = "slow: a long simulation"]
fn sides_of_20_and_12_merge() {
    few_seeds(2, 10).for_each(|seed| cut_and_heal(32, 20, seed));
}

#[test]
#[ignore = "slow: a long simulation"]
fn sides_of_12_and_20_merge() {
    few_seeds(2, 10).for_each(|seed| cut_and_heal(32, 12, seed));
}

/// The reconnect backoff reaches its maximum after 2,000 s. The only seed has crashed, so the sides
/// have to find each other through the members that they remember.
#[test]
#[ignore = "slow: a long simulation"]
fn sides_merge_within_60_s_after_partitions_of_any_length() {
    for (nodes, inside) in [(3, 2), (7, 4)] {
        for length in [3, 5, 15, 59, 61, 300, 2_100, 3 * 3_600] {
            for seed in few_seeds(1, 3) {
                let mut cluster = formed(nodes, seed);
                cluster.power_off("n0");
                cluster.expect_complete_within(secs(12));
                let since = cluster.now();
                let sides = [labels(1..inside), labels(inside..nodes)];
                cluster.partition(&borrowed(&sides[0]));
                cluster.run_for(secs(length) + millis(seed * 370));
                cluster.heal();
                cluster.expect_complete_within(secs(60));
                for side in &sides {
                    assert_side_stayed_together(&cluster, side, since);
                }
            }
        }
    }
}

fn assert_side_stayed_together(cluster: &SimCluster, side: &[String], since: Instant) {
    for label in side {
        for peer in side {
            if cluster.when(label, &format!("down {peer}"), since).is_some() {
                cluster.fail(&format!("{label} reports {peer} of its own side down"));
            }
        }
    }
}

/// Each survivor remembers 256 down members, of which only one can answer.
#[test]
#[ignore = "slow: a long simulation"]
fn two_survivors_merge_within_60_s_among_256_down_members() {
    for seed in few_seeds(1, 2) {
        let mut cluster = SimCluster::builder().nodes(257).rng_seed(seed).acquainted();
        cluster.set_seed_nodes(&["n0"]);
        labels(0..255).iter().for_each(|label| cluster.power_off(label));
        cluster.isolate("n255");
        cluster.run_for(secs(2_400 + seed * 23));
        assert!(cluster.up_view("n255").is_empty());
        assert_eq!(cluster.status("n255").tombstones, 256);
        cluster.heal();
        cluster.expect_complete_within(secs(60));
    }
}

#[test]
#[ignore = "slow: a long simulation"]
fn isolated_node_merges_without_side_effects() {
    for seed in few_seeds(4, 20) {
        let mut cluster = formed(32, seed);
        let since = cluster.now();
        cluster.isolate("n9");
        cluster.run_for(secs(60));
        cluster.heal();
        cluster.expect_complete_within(secs(30));
        cluster.run_for(secs(60));
        cluster.assert_complete();
        for label in cluster.running().iter().filter(|label| *label != "n9") {
            let mut seen = cluster.changes(label, since);
            seen.retain(|change| change != "suspect n9");
            assert_eq!(seen, ["down n9", "up n9"], "{label}");
        }
    }
}

#[test]
#[ignore = "slow: a long simulation"]
fn three_way_partition_heals() {
    for seed in few_seeds(2, 10) {
        let mut cluster = formed(24, seed);
        let islands = [labels(0..10), labels(10..18), labels(18..24)];
        let since = cluster.now();
        islands.iter().for_each(|island| cluster.partition(&borrowed(island)));
        cluster.run_for(secs(60));
        cluster.heal();
        cluster.expect_complete_within(secs(60));
        cluster.run_for(secs(60));
        cluster.assert_complete();
        for island in &islands {
            for label in island {
                let seen = cluster.comings_and_goings(label, since);
                let is_same_side = |change: &&String| {
                    change.split(' ').nth(1).is_some_and(|name| island.iter().any(|m| m == name))
                };
                let about_peers: Vec<&String> = seen.iter().filter(is_same_side).collect();
                assert!(about_peers.is_empty(), "{label} reports its own side: {about_peers:?}");
            }
        }
    }
}

/// Forms two clusters of `size` nodes, and lets their seeds name each other after `apart`.
fn merge_through_seeds(size: usize, apart: Duration, seed: u64) {
    let mut cluster = SimCluster::new(seed);
    for island in ["a", "b"] {
        for i in 0..size {
            let label = format!("{island}{i}");
            cluster.setup(&label).seeds = Some(vec![format!("{island}0")]);
            cluster.start(&label);
        }
    }
    cluster.run_for(apart);
    assert_eq!(cluster.up_view("a0").len(), size - 1);
    assert_eq!(cluster.up_view("b0").len(), size - 1);
    let since = cluster.now();
    for label in cluster.running() {
        cluster.setup(&label).seeds = Some(vec!["a0".to_owned(), "b0".to_owned()]);
    }
    cluster.expect_complete_within(secs(90));
    assert_eq!(cluster.count_kind("down", since), 0);
    assert_eq!(cluster.count_kind("up", since), 2 * size * size);
}

/// The slowest case is a small cluster whose nodes have all just resolved their seeds, as they have
/// shortly after the start. After ten minutes, the lookup interval is at its maximum.
#[test]
#[ignore = "slow: a long simulation"]
fn separately_formed_clusters_merge_through_seeds() {
    for size in [1, 2, 5] {
        for apart in [secs(2), secs(30), secs(600)] {
            few_seeds(2, 10).for_each(|seed| merge_through_seeds(size, apart, seed));
        }
    }
}

#[test]
fn partition_shorter_than_detection_is_not_reported() {
    for seed in few_seeds(4, 20) {
        let mut cluster = formed(16, seed);
        let since = cluster.now();
        cluster.partition(&["n0", "n1", "n2", "n3", "n4", "n5", "n6", "n7"]);
        // Heal while the suspicions are still being gossiped so that the suspects can refute them.
        cluster.run_for(millis(1_500));
        cluster.heal();
        cluster.run_for(secs(60));
        assert_eq!(cluster.count_kind("down", since), 0);
        cluster.assert_complete();
    }
}

#[test]
fn two_second_delay_declares_nobody_down() {
    for seed in few_seeds(4, 20) {
        let mut cluster = formed(8, seed);
        let since = cluster.now();
        cluster.hold(&["n0", "n1", "n2", "n3"]);
        cluster.run_for(secs(2));
        cluster.heal();
        cluster.run_for(secs(60));
        assert_eq!(cluster.count_kind("down", since), 0);
        cluster.assert_complete();
    }
}

#[test]
#[ignore = "slow: a long simulation"]
fn indirect_probes_bridge_a_one_way_cut() {
    for seed in few_seeds(2, 10) {
        let mut cluster = formed(8, seed);
        let since = cluster.now();
        cluster.partition_oneway(&["n1"], &["n2"]);
        cluster.run_for(secs(300));
        assert_eq!(cluster.count_kind("down", since), 0);
    }
}

#[test]
fn node_that_cannot_send_is_down_until_network_heals() {
    for seed in few_seeds(2, 10) {
        let mut cluster = formed(8, seed);
        let since = cluster.now();
        cluster.partition_oneway(&["n1"], &["n0", "n2", "n3", "n4", "n5", "n6", "n7"]);
        cluster.expect_within(secs(15), "all others report it", |c| {
            c.running().iter().all(|label| label == "n1" || !c.up_view(label).contains("n1"))
        });
        cluster.run_for(secs(60));
        cluster.heal();
        cluster.expect_complete_within(secs(30));
        cluster.run_for(secs(60));
        for label in cluster.running().iter().filter(|label| *label != "n1") {
            assert_eq!(cluster.comings_and_goings(label, since), ["down n1", "up n1"], "{label}");
        }
    }
}

#[test]
#[ignore = "slow: a long simulation"]
fn crashes_and_starts_during_partition_are_merged() {
    for seed in few_seeds(4, 20) {
        let mut cluster = formed(12, seed);
        cluster.set_seed_nodes(&["n0", "n11"]);
        let south = labels(6..12);
        cluster.partition(&borrowed(&south));
        cluster.run_for(secs(25));
        cluster.power_off("n1");
        cluster.power_off("n7");
        cluster.restart("n2");
        cluster.start("north");
        cluster.run_for(secs(25));
        cluster.heal();
        cluster.expect_complete_within(secs(90));
        cluster.run_for(secs(60));
        cluster.assert_complete();
    }
}

#[test]
#[ignore = "slow: a long simulation"]
fn cluster_is_quiet_after_repeated_partitions() {
    for seed in seeds(5) {
        let mut cluster = formed(12, seed);
        let side = labels(0..5);
        for _ in 0..5 {
            cluster.partition(&borrowed(&side));
            cluster.run_for(secs(20));
            cluster.heal();
            cluster.run_for(secs(20));
        }
        cluster.expect_complete_within(secs(60));
        let since = cluster.now();
        cluster.run_for(secs(120));
        cluster.assert_quiet(since, &[]);
    }
}

#[test]
#[ignore = "slow: a long simulation"]
fn returning_minority_harms_no_other_member() {
    for seed in few_seeds(60, 300) {
        let mut cluster = formed(14, seed);
        let minority = labels(3..5);
        // Heal after 15 to 18 s, before the minority has had time to declare every unreachable
        // member down.
        cluster.partition(&borrowed(&minority));
        cluster.run_for(millis(15_000 + seed * 137 % 3_000));
        let healed = cluster.now();
        cluster.heal();
        cluster.expect_complete_within(secs(30));
        cluster.run_for(secs(20));
        cluster.assert_complete();
        for label in cluster.running().iter().filter(|label| !minority.contains(label)) {
            let down = |change: &String| change.starts_with("down");
            assert!(!cluster.changes(label, healed).iter().any(down), "{label}");
        }
    }
}

#[test]
#[ignore = "slow: a long simulation"]
fn cluster_heals_after_interrupted_merges() {
    for seed in few_seeds(4, 20) {
        let mut cluster = formed(16, seed);
        let a = labels(0..8);
        cluster.partition(&borrowed(&a));
        cluster.run_for(secs(40));
        for moment in [200, 500, 1_100] {
            cluster.heal();
            cluster.run_for(millis(moment));
            cluster.partition(&borrowed(&a));
            cluster.run_for(secs(15));
        }
        cluster.heal();
        cluster.expect_complete_within(secs(10));
        cluster.run_for(secs(60));
        cluster.assert_complete();
    }
}

#[test]
#[ignore = "slow: a long simulation"]
fn one_way_partition_of_halves_heals() {
    for seed in few_seeds(4, 20) {
        let mut cluster = formed(16, seed);
        let (a, b) = (labels(0..8), labels(8..16));
        cluster.partition_oneway(&borrowed(&a), &borrowed(&b));
        cluster.run_for(secs(60));
        cluster.heal();
        cluster.expect_complete_within(secs(10));
        cluster.run_for(secs(60));
        cluster.assert_complete();
    }
}

#[test]
fn only_the_isolated_node_reports_cut_off() {
    for seed in few_seeds(20, 100) {
        let mut cluster = formed(3 + seed as usize % 3, seed);
        assert_eq!(cluster.connectivity("n2").state, NodeState::Joined);
        cluster.isolate("n2");
        cluster.expect_within(secs(4), "it knows", |c| {
            c.connectivity("n2").state == NodeState::CutOff
        });
        cluster.run_for(secs(20));
        cluster.heal();
        cluster.expect_within(secs(5), "it knows", |c| {
            c.connectivity("n2").state == NodeState::Joined
        });
        for other in cluster.running().iter().filter(|label| *label != "n2") {
            let events = cluster.events_of(other);
            let is_cut_off = events.iter().any(|(_, event)| matches!(event, Event::CutOff));
            assert!(!is_cut_off, "seed {seed}: {other} is not cut off");
        }
    }
}

#[test]
#[ignore = "slow: a long simulation"]
fn restarts_and_leaves_survive_a_merge() {
    for seed in few_seeds(4, 20) {
        let mut cluster = formed(16, seed);
        cluster.partition(&borrowed(&labels(0..8)));
        cluster.run_for(secs(30));
        let before = (cluster.session("n2"), cluster.session("n9"));
        cluster.restart("n2");
        cluster.restart("n9");
        cluster.leave("n3");
        cluster.leave("n10");
        cluster.run_for(secs(20));
        let since = cluster.now();
        cluster.heal();
        cluster.expect_complete_within(secs(10));
        cluster.run_for(secs(60));
        cluster.assert_complete();
        assert!(cluster.session("n2") > before.0 && cluster.session("n9") > before.1);
        for label in cluster.running() {
            for left in ["n3", "n10"] {
                assert!(
                    cluster.when(&label, &format!("up {left}"), since).is_none(),
                    "{label}: {left}"
                );
            }
        }
    }
}

// During the partition, enough members crash on each side to overflow the tombstone limit, so the
// two sides forget each other.
#[test]
#[ignore = "slow: a long simulation"]
fn forgotten_sides_merge_through_seeds() {
    for seed in few_seeds(1, 3) {
        let mut cluster = formed(12, seed);
        let passing = |side: &str| (0..400).map(|n| format!("{side}{n}")).collect::<Vec<_>>();
        let (here, there) = (passing("here"), passing("there"));
        for label in &here {
            cluster.setup(label);
        }
        cluster.partition(&borrowed(&[labels(0..6), here.clone()].concat()));
        for label in &there {
            cluster.setup(label).seeds = Some(vec!["n6".to_owned()]);
        }
        for (here, there) in here.chunks(50).zip(there.chunks(50)) {
            here.iter().chain(there).for_each(|label| cluster.start(label));
            cluster.run_for(secs(5));
            here.iter().chain(there).for_each(|label| cluster.power_off(label));
            cluster.run_for(secs(20));
        }
        for (one, other) in labels(0..6).iter().zip(labels(6..12)) {
            assert_eq!((cluster.member(one, &other), cluster.member(&other, one)), (None, None));
        }
        cluster.heal();
        cluster.expect_complete_within(secs(90));
    }
}

#[test]
#[ignore = "slow: a long simulation"]
fn one_minute_partition_heals_within_a_second() {
    for seed in few_seeds(4, 20) {
        let mut cluster = formed(6, seed);
        // Crash n5 long before the partition. The reconnect backoff that builds up for n5 must not
        // delay reconnecting to the other members.
        cluster.power_off("n5");
        cluster.run_for(secs(1_800));
        cluster.partition(&["n0", "n1"]);
        cluster.run_for(secs(60));
        cluster.heal();
        cluster.expect_complete_within(secs(1));
    }
}

/// Only `n1` and `n2` can reconnect the sides, because the other nodes joined during the partition
/// and have never seen the opposite side.
#[test]
#[ignore = "slow: a long simulation"]
fn sides_merge_despite_dead_members_and_newcomers() {
    for seed in few_seeds(2, 8) {
        let mut cluster = SimCluster::builder().nodes(42).rng_seed(seed).formed();
        for n in (3..42).chain([0]) {
            cluster.power_off(&format!("n{n}"));
        }
        let newcomers = [("a1", "n1"), ("a2", "n1"), ("b1", "n2"), ("b2", "n2")];
        for (label, contact) in newcomers {
            cluster.setup(label).seeds = Some(vec![contact.to_owned()]);
        }
        cluster.partition(&["n1", "a1", "a2"]);
        cluster.run_for(secs(60));
        for (label, _) in newcomers {
            cluster.start(label);
        }
        cluster.run_for(secs(35 * 60 + seed * 7));
        cluster.heal();
        cluster.expect_complete_within(secs(60));
    }
}
