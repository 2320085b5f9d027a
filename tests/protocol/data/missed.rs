//! Tests that subscribers get `Missed` exactly when their node cannot prove that it has every
//! message.

use chisme_proto::{Instant, NodeState};
use chisme_sim::{SimCluster, few_seeds, millis, secs};

use super::fixtures::{read_since, settled, stream, texts};

/// Makes a node leave, restarts it, and waits for it to rejoin.
fn restart_gracefully(cluster: &mut SimCluster, label: &str) {
    cluster.leave(label);
    cluster.expect_within(secs(2), "it has left", |cluster| !cluster.is_running(label));
    cluster.run_for(millis(200));
    cluster.start(label);
    cluster.expect_complete_within(secs(10));
}

#[test]
#[ignore = "slow: a long simulation"]
fn graceful_restarts_cause_no_missed() {
    for nodes in [2, 3, 16] {
        for seed in few_seeds(2, 20) {
            let mut cluster = settled(nodes, seed);
            for round in 0..20 {
                let label = format!("n{}", 1 + round % (nodes - 1));
                stream(&mut cluster, &["n0", &label], 20, millis(500));
                restart_gracefully(&mut cluster, &label);
            }
            cluster.run_for(secs(20));
            assert_eq!(texts(&cluster, "n0").len(), 200, "{nodes} nodes, seed {seed}");
            assert_eq!(cluster.missed(), 0, "{nodes} nodes, seed {seed}");
        }
    }
}

#[test]
fn graceful_restart_5_s_after_the_reader_joins_causes_no_missed() {
    for seed in few_seeds(3, 20) {
        let mut cluster = settled(4, seed);
        cluster.publish("n2", "cache", "before the join");
        cluster.run_for(secs(1));
        cluster.start("new");
        cluster.expect_within(secs(5), "it has joined", |cluster| {
            cluster.connectivity("new").state == NodeState::Joined
        });
        cluster.run_for(secs(5));
        let since = cluster.now();
        restart_gracefully(&mut cluster, "n2");
        cluster.publish("n2", "cache", "after the restart");
        cluster.run_for(secs(20));
        assert_eq!(read_since(&cluster, "new", since), ["after the restart"], "seed {seed}");
    }
}

#[test]
fn new_node_with_a_slow_clock_causes_no_missed() {
    let mut cluster = settled(6, 1);
    let since = cluster.now();
    cluster.setup("new").clock_offset = -600;
    cluster.start("new");
    cluster.expect_complete_within(secs(5));
    assert_eq!(read_since(&cluster, "n3", since), [""; 0]);
}

#[test]
#[ignore = "slow: a long simulation"]
fn join_causes_at_most_two_missed() {
    for seed in few_seeds(2, 10) {
        let mut cluster = settled(64, seed);
        for label in cluster.running() {
            cluster.publish(&label, "cache", "old");
        }
        cluster.run_for(secs(5));
        let since = cluster.now();
        cluster.start("new");
        cluster.run_for(secs(60));
        assert_eq!(read_since(&cluster, "new", since), ["missed", "missed"], "seed {seed}");
    }
}

#[test]
fn isolated_reader_gets_missed_promptly() {
    for seed in few_seeds(2, 10) {
        let mut cluster = settled(3, seed);
        let since = cluster.now();
        cluster.isolate("n2");
        cluster.run_for(secs(4));
        assert_eq!(read_since(&cluster, "n2", since), ["missed"], "seed {seed}");
    }
}

#[test]
#[ignore = "slow: a long simulation"]
fn partition_of_15_s_causes_missed_on_both_sides_and_again_when_it_heals() {
    for (nodes, inside) in [(2, 1), (9, 1), (9, 4), (32, 16)] {
        for seed in few_seeds(1, 5) {
            let mut cluster = settled(nodes, seed);
            let all = cluster.running();
            let side: Vec<&str> = all[..inside].iter().map(String::as_str).collect();
            let began = cluster.now();
            cluster.partition(&side);
            cluster.run_for(secs(15));
            assert_all_got_missed(&cluster, began, "during the partition");
            let healed = cluster.now();
            cluster.heal();
            cluster.expect_complete_within(secs(60));
            // A node may hold `Missed` back for 500 ms to coalesce it with the previous one.
            cluster.run_for(millis(500));
            assert_all_got_missed(&cluster, healed, "after the partition");
        }
    }
}

fn assert_all_got_missed(cluster: &SimCluster, since: Instant, when: &str) {
    for label in cluster.running() {
        if !read_since(cluster, &label, since).iter().any(|text| text == "missed") {
            cluster.fail(&format!("{label} got no `Missed` {when}"));
        }
    }
}

#[test]
fn reader_gets_missed_if_all_holders_have_restarted() {
    for seed in few_seeds(3, 20) {
        let mut cluster = settled(3, seed);
        cluster.isolate("n2");
        cluster.run_for(secs(20));
        let since = cluster.now();
        cluster.publish("n1", "limits", "k1");
        cluster.run_for(secs(1));
        cluster.restart("n0");
        cluster.restart("n1");
        cluster.run_for(secs(10));
        cluster.heal();
        cluster.expect_complete_within(secs(30));
        assert_eq!(read_since(&cluster, "n2", since)[0], "missed", "seed {seed}");
    }
}

#[test]
fn reader_whose_peers_all_left_gets_missed() {
    for seed in few_seeds(3, 20) {
        let mut cluster = settled(3, seed);
        cluster.leave("n0");
        cluster.leave("n1");
        cluster.run_for(secs(1));
        cluster.isolate("n2");
        cluster.start("n0");
        cluster.start("n1");
        cluster.run_for(secs(2));
        let since = cluster.now();
        cluster.publish("n1", "cache", "k1");
        cluster.run_for(secs(1));
        cluster.restart("n0");
        cluster.restart("n1");
        cluster.heal();
        cluster.expect_complete_within(secs(60));
        assert_eq!(read_since(&cluster, "n2", since)[0], "missed", "seed {seed}");
    }
}

#[test]
fn reader_that_joins_late_gets_missed() {
    for seed in few_seeds(2, 10) {
        let mut cluster = settled(3, seed);
        cluster.isolate("n2");
        cluster.restart("n2");
        cluster.run_for(secs(2));
        let since = cluster.now();
        cluster.publish("n1", "cache", "user:42");
        cluster.run_for(secs(600));
        cluster.heal();
        cluster.expect_complete_within(secs(60));
        assert_eq!(read_since(&cluster, "n2", since)[0], "missed", "seed {seed}");
    }
}

#[test]
fn reader_that_joined_during_a_partition_gets_missed() {
    for seed in few_seeds(3, 20) {
        let mut cluster = settled(6, seed);
        cluster.partition(&["n0", "n2", "n4"]);
        cluster.run_for(secs(8));
        cluster.setup("n5").clock_offset = [0, -600, 600][seed as usize % 3];
        cluster.restart("n5");
        cluster.run_for(secs(8));
        let since = cluster.now();
        cluster.publish("n2", "cache", "k1");
        cluster.run_for(secs(1));
        cluster.leave("n2");
        cluster.run_for(secs(10));
        cluster.heal();
        cluster.expect_complete_within(secs(30));
        assert_eq!(read_since(&cluster, "n5", since)[0], "missed", "seed {seed}");
    }
}

#[test]
fn isolated_reader_gets_message_from_a_short_lived_sender() {
    for seed in few_seeds(3, 20) {
        let mut cluster = settled(8, seed);
        cluster.setup("job");
        cluster.isolate("n5");
        cluster.start("job");
        cluster.run_for(millis(300));
        cluster.publish("job", "cache", "k1");
        cluster.run_for(millis(300));
        cluster.leave("job");
        cluster.run_for(millis(700));
        cluster.heal();
        cluster.run_for(secs(15));
        assert_eq!(texts(&cluster, "n5"), ["k1"], "seed {seed}");
    }
}

#[test]
fn unrecoverable_gap_is_reported_as_missed() {
    for seed in few_seeds(2, 10) {
        let mut cluster = settled(4, seed);
        let since = cluster.now();
        cluster.isolate("n3");
        cluster.publish("n3", "cache", "lost");
        cluster.run_for(millis(50));
        cluster.heal();
        cluster.leave("n3");
        cluster.run_for(secs(20));
        assert_eq!(read_since(&cluster, "n1", since), ["missed"], "seed {seed}");
    }
}

#[test]
fn missed_comes_before_the_messages_of_a_restarted_sender() {
    for seed in few_seeds(3, 20) {
        let mut cluster = settled(8, seed);
        let since = cluster.now();
        cluster.restart("n3");
        cluster.publish("n3", "cache", "restarted");
        cluster.run_for(secs(5));
        for label in ["n0", "n2", "n7"] {
            assert_eq!(read_since(&cluster, label, since)[0], "missed", "{label}, seed {seed}");
            assert_eq!(texts(&cluster, label), ["restarted"], "{label}, seed {seed}");
        }
    }
}

#[test]
fn order_is_preserved_when_the_sender_changes_session() {
    for seed in few_seeds(3, 20) {
        let mut cluster = settled(3, seed);
        // Run `job` once with its clock an hour ahead. The cluster remembers that session, so the
        // next `job` process has to switch to a newer session when it joins.
        cluster.setup("job").clock_offset = 3_600;
        cluster.start("job");
        cluster.run_for(secs(1));
        cluster.leave("job");
        cluster.run_for(secs(1));
        cluster.setup("job").clock_offset = 0;
        cluster.setup("job").seeds = Some(Vec::new());
        cluster.isolate("job");
        cluster.start("job");
        cluster.run_for(secs(100));
        let since = cluster.now();
        cluster.publish("job", "cache", "first");
        cluster.heal();
        cluster.connect("job", &["n0"]);
        cluster.run_for(millis(100));
        cluster.publish("job", "cache", "second");
        cluster.run_for(secs(10));
        assert_eq!(read_since(&cluster, "n1", since), ["missed", "second"], "seed {seed}");
    }
}

/// A short-lived job joins, publishes and leaves during a brief partition. The two subscribers on
/// the other side of the partition must receive either the message or `Missed`, even if they never
/// declare a member down.
#[test]
fn message_from_short_lived_sender_is_not_silently_lost_in_a_partition() {
    for (suspicion_timeout, partition) in [(millis(2_250), secs(4)), (secs(15), secs(9))] {
        for seed in few_seeds(3, 12) {
            let builder = SimCluster::builder().nodes(5).seed_nodes(&["n0", "n1"]).rng_seed(seed);
            let mut cluster = builder
                .configure(move |_, setup| {
                    setup.config.detector.suspicion_timeout = suspicion_timeout
                })
                .formed();
            cluster.run_for(secs(10));
            cluster.partition(&["n3", "n4"]);
            cluster.start("job");
            cluster.run_for(millis(200));
            let since = cluster.now();
            cluster.publish("job", "cache", "done");
            cluster.run_for(millis(100));
            cluster.leave("job");
            cluster.run_for(partition - millis(300));
            cluster.heal();
            cluster.run_for(secs(70));
            for reader in ["n3", "n4"] {
                assert!(!read_since(&cluster, reader, since).is_empty(), "{reader}, seed {seed}");
            }
        }
    }
}

#[test]
#[ignore = "slow: a long simulation"]
fn long_messages_arrive_without_missed() {
    let long = "x".repeat(16_000);
    for (senders, each) in [(1, 64), (8, 8)] {
        let mut cluster = settled(8, 1);
        for sender in 0..senders {
            for _ in 0..each {
                cluster.publish(&format!("n{sender}"), "cache", &long);
            }
        }
        cluster.run_for(secs(10));
        for label in cluster.running() {
            assert_eq!(texts(&cluster, &label).len(), 64, "{senders} senders, {label}");
        }
        assert_eq!(cluster.missed(), 0, "{senders} senders");
    }
}
