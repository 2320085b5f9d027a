//! A graceful leave produces a `Left` event rather than a `Down` event.

use chisme_proto::{Command, Instant, MemberState, StopReason};
use chisme_sim::{SimCluster, few_seeds, millis, secs, seeds};

fn formed(nodes: usize, seed: u64) -> SimCluster {
    let mut cluster = SimCluster::of(nodes, seed);
    cluster.expect_complete_within(secs(5));
    cluster.run_for(secs(5));
    cluster
}

#[test]
#[ignore = "slow: a long simulation"]
fn leaving_node_is_left_in_all_views() {
    for seed in few_seeds(8, 40) {
        let mut cluster = formed(16, seed);
        let leaver = format!("n{}", seed % 16);
        let since = cluster.now();
        cluster.leave(&leaver);
        cluster.expect_within(secs(1), "the node stops", |c| !c.is_running(&leaver));
        assert_eq!(cluster.stopped(&leaver), Some(StopReason::Left));
        cluster.expect_complete_within(secs(3));
        cluster.run_for(secs(60));
        assert_eq!(cluster.count(&format!("left {leaver}"), since), 15);
        assert_eq!(cluster.count_kind("down", since), 0);
        let observer = format!("n{}", (seed + 1) % 16);
        let remembered =
            cluster.member(&observer, &leaver).expect("the observer keeps a tombstone");
        assert_eq!(remembered.state, MemberState::Left);
    }
}

#[test]
fn leaving_node_reports_no_changes() {
    for seed in few_seeds(2, 10) {
        let mut cluster = formed(8, seed);
        let since = cluster.now();
        cluster.leave("n3");
        cluster.run_for(secs(2));
        assert_eq!(cluster.changes("n3", since), Vec::<String>::new());
    }
}

/// Checks that each of the first eight nodes emitted `Left` for the other 24 nodes, and that no
/// node emitted `Down`.
#[track_caller]
fn expect_24_left(cluster: &mut SimCluster, since: Instant) {
    cluster.expect_complete_within(secs(5));
    cluster.run_for(secs(60));
    assert_eq!(cluster.count_kind("down", since), 0);
    for i in 0..8 {
        let lefts = cluster.comings_and_goings(&format!("n{i}"), since);
        assert_eq!(lefts.len(), 24, "n{i}: {lefts:?}");
    }
}

#[test]
#[ignore = "slow: a long simulation"]
fn nodes_leaving_in_turn_are_all_left() {
    for seed in few_seeds(2, 10) {
        let mut cluster = formed(32, seed);
        let since = cluster.now();
        for i in 8..32 {
            cluster.leave(&format!("n{i}"));
            cluster.run_for(millis(300));
        }
        expect_24_left(&mut cluster, since);
    }
}

#[test]
#[ignore = "slow: a long simulation"]
fn three_quarters_of_nodes_leave_at_once() {
    for seed in few_seeds(4, 20) {
        let mut cluster = formed(32, seed);
        let since = cluster.now();
        (8..32).for_each(|i| cluster.leave(&format!("n{i}")));
        expect_24_left(&mut cluster, since);
    }
}

#[test]
fn all_nodes_leave_at_once() {
    for seed in few_seeds(2, 10) {
        let mut cluster = formed(8, seed);
        let since = cluster.now();
        (0..8).for_each(|i| cluster.leave(&format!("n{i}")));
        cluster.expect_within(secs(1), "all have stopped", |c| c.running().is_empty());
        assert_eq!(cluster.count_kind("down", since), 0);
    }
}

#[test]
fn lone_node_leaves() {
    let mut cluster = SimCluster::of(1, 1);
    cluster.run_for(secs(10));
    cluster.leave("n0");
    cluster.expect_within(secs(1), "the node stops", |c| c.running().is_empty());
    assert_eq!(cluster.stopped("n0"), Some(StopReason::Left));
}

#[test]
fn rolling_restart_reports_no_down() {
    for seed in few_seeds(2, 10) {
        let mut cluster = formed(8, seed);
        cluster.set_seed_nodes(&["n0", "n1", "n2", "n3", "n4", "n5", "n6", "n7"]);
        let since = cluster.now();
        for i in 0..8 {
            let label = format!("n{i}");
            cluster.leave(&label);
            cluster.expect_within(secs(1), "the node stops", |c| !c.is_running(&label));
            cluster.run_for(millis(500));
            cluster.start(&label);
            cluster.expect_complete_within(secs(5));
        }
        cluster.run_for(secs(30));
        assert_eq!(cluster.count_kind("down", since), 0);
        cluster.assert_complete();
    }
}

#[test]
fn left_member_stays_left_after_partition_heals() {
    for seed in few_seeds(2, 10) {
        let mut cluster = formed(8, seed);
        cluster.partition(&["n5", "n6", "n7"]);
        cluster.run_for(secs(1));
        cluster.leave("n1");
        cluster.run_for(secs(30));
        let since = cluster.now();
        cluster.heal();
        cluster.expect_complete_within(secs(60));
        cluster.run_for(secs(60));
        assert_eq!(cluster.count("up n1", since), 0);
        cluster.assert_complete();
    }
}

#[test]
#[ignore = "slow: a long simulation"]
fn leave_during_a_partition_reaches_the_other_side_after_it_heals() {
    // The short partitions end while the members are being declared down.
    let lengths = [millis(3_500), secs(4), secs(5), secs(30), secs(600)];
    for (seed, length) in few_seeds(5, 100).zip(lengths.into_iter().cycle()) {
        let mut cluster = formed(6, seed);
        cluster.partition(&["n0", "n1", "n2"]);
        cluster.leave("n5");
        cluster.run_for(length);
        cluster.heal();
        cluster.expect_complete_within(secs(60));
        cluster.expect_within(secs(120), "all know that n5 has left", |cluster| {
            let state_at = |label: &String| cluster.member(label, "n5").map(|member| member.state);
            cluster.running().iter().all(|label| state_at(label) == Some(MemberState::Left))
        });
    }
}

#[test]
fn removal_of_a_dead_member_reaches_a_node_that_missed_the_broadcast() {
    for seed in few_seeds(2, 20) {
        let mut cluster = formed(4, seed);
        cluster.power_off("n3");
        cluster.expect_complete_within(secs(15));
        cluster.isolate("n2");
        cluster.forget("n0", "n3");
        cluster.run_for(millis(500));
        cluster.heal();
        cluster.expect_within(secs(120), "n2 knows of the removal", |cluster| {
            cluster.member("n2", "n3").is_some_and(|member| member.is_forgotten)
        });
    }
}

/// A leaving node retransmits its announcement until the peer acknowledges it.
#[test]
fn lost_datagrams_do_not_hide_leave() {
    for seed in few_seeds(10, 50) {
        let mut cluster = formed(2, seed);
        cluster.loss(0.3);
        let since = cluster.now();
        cluster.leave("n1");
        cluster.run_for(secs(20));
        assert_eq!(cluster.changes("n0", since), ["left n1"], "seed {seed}");
    }
}

#[test]
fn leaving_node_dials_no_seeds() {
    for seed in seeds(5) {
        let mut cluster = SimCluster::of(3, seed);
        cluster.expect_complete_within(secs(5));
        // Freeze both peers so that n0 keeps running until its leave times out.
        cluster.freeze("n1");
        cluster.freeze("n2");
        cluster.setup("new");
        cluster.set_seed_nodes(&["new"]);
        cluster.record_datagrams();
        cluster.leave("n0");
        cluster.command("n0", Command::ResolveSeeds);
        cluster.run_for(secs(2));
        assert!(!cluster.is_running("n0"));
        let hellos = cluster.recorded().iter().filter(|datagram| datagram.bytes[1] == 1);
        assert_eq!(hellos.count(), 0);
    }
}

/// This test relies on a debug assertion in the node. After every input, that assertion compares
/// foca's member list with the member table.
#[test]
#[ignore = "slow: a long simulation"]
fn member_leaves_while_tombstones_are_full() {
    for seed in seeds(3) {
        let mut cluster = formed(6, seed);
        for batch in 0..10 {
            let pods: Vec<String> = (0..30).map(|n| format!("pod{batch}-{n}")).collect();
            pods.iter().for_each(|pod| cluster.start(pod));
            cluster.expect_complete_within(secs(10));
            pods.iter().for_each(|pod| cluster.power_off(pod));
            cluster.expect_complete_within(secs(60));
        }
        let since = cluster.now();
        cluster.leave("n5");
        cluster.expect_complete_within(secs(5));
        cluster.run_for(secs(60));
        assert_eq!(cluster.count("left n5", since), 5);
        assert_eq!(cluster.count("up n5", since), 0);
    }
}
