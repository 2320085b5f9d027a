//! Tests that every subscriber either receives each message or gets `Missed`.

use std::time::Duration;

use chisme_proto::Received;
use chisme_sim::{SimCluster, few_seeds, millis, secs};
use rand::rngs::ChaCha8Rng;
use rand::{RngExt, SeedableRng};

use super::fixtures::{settled, stream, texts};

/// Publishes one message and returns how long it takes to reach every node.
fn spread(cluster: &mut SimCluster, from: &str, text: &str) -> Duration {
    let since = cluster.now();
    cluster.publish(from, "cache", text);
    let labels = cluster.running();
    let mut last = Duration::ZERO;
    let has_it = |cluster: &SimCluster, label: &String| {
        let mut all = cluster.received_by(label).iter().rev();
        all.find_map(|(at, received)| match received {
            Received::Message(message) if message.text() == text => Some(*at),
            _ => None,
        })
    };
    cluster.expect_within(secs(10), text, |cluster| {
        labels.iter().all(|label| has_it(cluster, label).is_some())
    });
    for label in &labels {
        last = last.max(has_it(cluster, label).expect("the node has the message") - since);
    }
    last
}

#[test]
#[ignore = "slow: a long simulation"]
fn message_reaches_all_members_promptly() {
    for (nodes, limit) in [(32, millis(50)), (128, millis(60))] {
        for seed in few_seeds(1, 5) {
            let mut cluster = SimCluster::builder().nodes(nodes).rng_seed(seed).formed();
            cluster.run_for(secs(5));
            let mut times: Vec<Duration> =
                (0..21).map(|n| spread(&mut cluster, &format!("n{n}"), &format!("m{n}"))).collect();
            times.sort();
            println!("{nodes} nodes, seed {seed}: median {:?}, slowest {:?}", times[10], times[20]);
            assert!(times[10] <= limit, "{times:?}");
            cluster.run_for(secs(10));
            cluster.assert_delivered(secs(5));
        }
    }
}

#[test]
#[ignore = "slow: a long simulation"]
fn lost_messages_are_retransmitted() {
    for seed in few_seeds(1, 5) {
        let mut cluster = settled(32, seed);
        cluster.loss(0.1);
        let mut times: Vec<Duration> = (0..100)
            .map(|n| {
                let time = spread(&mut cluster, &format!("n{}", n % 32), &format!("m{n}"));
                cluster.run_for(millis(300));
                time
            })
            .collect();
        times.sort();
        println!(
            "32 nodes, 10 % loss, seed {seed}: median {:?}, slowest {:?}",
            times[50], times[99]
        );
        assert!(times[99] <= secs(3), "{:?}", times[99]);
    }
}

#[test]
#[ignore = "slow: a long simulation"]
fn thousand_messages_arrive_in_order() {
    for seed in few_seeds(1, 3) {
        let mut cluster = settled(32, seed);
        stream(&mut cluster, &["n3", "n17"], 100, secs(10));
        cluster.run_for(secs(1));
        for label in cluster.running() {
            assert_eq!(texts(&cluster, &label).len(), 1_000, "{label}");
        }
        assert_eq!(cluster.count_kind("down", Default::default()), 0);
    }
}

#[test]
#[ignore = "slow: a long simulation"]
fn heavy_loss_leaves_no_silent_gap() {
    for seed in few_seeds(1, 3) {
        let mut cluster = settled(16, seed);
        cluster.loss(0.3);
        stream(&mut cluster, &["n3", "n5"], 10, secs(60));
        cluster.run_for(secs(6));
        cluster.assert_delivered(secs(5));
        println!("30 % loss, seed {seed}: {} times missed", cluster.missed());
        assert!(cluster.missed() <= 1, "seed {seed}");
    }
}

#[test]
#[ignore = "slow: a long simulation"]
fn member_that_was_cut_off_catches_up() {
    for seed in few_seeds(1, 3) {
        let mut cluster = settled(8, seed);
        cluster.isolate("n5");
        stream(&mut cluster, &["n3"], 10, secs(30));
        cluster.heal();
        cluster.run_for(secs(15));
        assert_eq!(texts(&cluster, "n5").len(), 300, "seed {seed}");
    }
}

#[test]
fn reader_behind_a_single_link_gets_the_message() {
    for seed in few_seeds(3, 30) {
        let mut cluster = settled(12, seed);
        let far = ["n8", "n10", "n11"];
        let all = cluster.running();
        for label in far {
            let others = all.iter().map(String::as_str);
            let unreachable: Vec<&str> =
                others.filter(|other| ![label, "n9"].contains(other)).collect();
            cluster.partition_oneway(&[label], &unreachable);
            cluster.partition_oneway(&unreachable, &[label]);
        }
        cluster.run_for(secs(10));
        cluster.publish("n1", "cache", "user:42");
        cluster.run_for(secs(15));
        for label in far {
            assert_eq!(texts(&cluster, label), ["user:42"], "{label}, seed {seed}");
        }
    }
}

#[test]
fn frozen_member_catches_up() {
    for seed in few_seeds(1, 5) {
        let mut cluster = settled(8, seed);
        cluster.publish("n3", "cache", "first");
        cluster.freeze("n5");
        cluster.run_for(secs(5));
        cluster.publish("n3", "cache", "second");
        cluster.run_for(secs(25));
        cluster.thaw("n5");
        cluster.run_for(secs(10));
        assert_eq!(texts(&cluster, "n5"), ["first", "second"], "seed {seed}");
    }
}

#[test]
fn last_message_from_a_crashed_sender_is_not_lost() {
    for seed in few_seeds(3, 20) {
        let mut cluster = settled(8, seed);
        cluster.partition_oneway(&["n0", "n1", "n2", "n3", "n4", "n6", "n7"], &["n5"]);
        cluster.publish("n3", "cache", "last");
        cluster.run_for(millis(100));
        cluster.power_off("n3");
        cluster.heal();
        cluster.run_for(secs(10));
        assert_eq!(texts(&cluster, "n5"), ["last"], "seed {seed}");
    }
}

#[test]
#[ignore = "slow: a long simulation"]
fn new_node_gets_no_old_messages() {
    for seed in few_seeds(3, 20) {
        let mut cluster = settled(8, seed);
        stream(&mut cluster, &["n3", "n4"], 10, secs(10));
        cluster.leave("n4");
        cluster.run_for(secs(3));
        cluster.start("n8");
        cluster.run_for(secs(15));
        assert!(texts(&cluster, "n8").is_empty(), "seed {seed}");
        cluster.publish("n3", "cache", "next");
        cluster.run_for(secs(5));
        assert_eq!(texts(&cluster, "n8"), ["next"], "seed {seed}");
        cluster.restart("n3");
        cluster.run_for(secs(5));
        cluster.publish("n3", "cache", "restarted");
        cluster.run_for(secs(5));
        assert_eq!(texts(&cluster, "n8"), ["next", "restarted"], "seed {seed}");
        cluster.assert_delivered(secs(5));
    }
}

#[test]
fn long_message_arrives_intact() {
    for seed in few_seeds(3, 20) {
        let mut cluster = settled(8, seed);
        cluster.loss(0.05);
        let long: String = (0..3_000).map(|number| format!("{number:05}")).collect();
        cluster.publish("n3", "cache", &long);
        cluster.publish("n3", "cache", "short");
        cluster.run_for(secs(5));
        for label in cluster.running() {
            assert_eq!(texts(&cluster, &label), [long.as_str(), "short"], "{label}, seed {seed}");
        }
    }
}

#[test]
fn parallel_long_messages_arrive() {
    for seed in few_seeds(2, 10) {
        let mut cluster = settled(3, seed);
        for number in 0..16 {
            cluster.publish("n1", "cache", &format!("{number}{}", "-".repeat(16_000)));
        }
        cluster.run_for(secs(4));
        for label in cluster.running() {
            assert_eq!(texts(&cluster, &label).len(), 16, "{label}, seed {seed}");
        }
        let sent = cluster.counters("n1").datagrams_sent;
        assert!(sent < 1_500, "{sent} datagrams of 16 times 59 fragments to 2 members");
    }
}

#[test]
fn pubsub_adds_no_idle_traffic() {
    let mut cluster = SimCluster::builder().nodes(8).rng_seed(1).formed();
    cluster.publish("n3", "cache", "once");
    cluster.run_for(secs(3));
    cluster.record_datagrams();
    cluster.run_for(secs(60));
    let kinds = cluster.recorded().iter().map(chisme_sim::Datagram::kind);
    assert_eq!(kinds.filter(|kind| *kind == "transfer").count(), 0);
}

#[test]
#[ignore = "slow: a long simulation"]
fn many_messages_do_not_delay_membership() {
    for seed in few_seeds(1, 3) {
        let mut cluster = settled(32, seed);
        let since = cluster.now();
        stream(&mut cluster, &["n1", "n2", "n3", "n4", "n5", "n6", "n7", "n8"], 1_000, secs(10));
        cluster.run_for(secs(6));
        assert_eq!(cluster.count_kind("down", since), 0);
        cluster.assert_delivered(secs(5));
        assert_eq!(cluster.missed(), 0, "seed {seed}");
    }
}

/// Publishes while nodes crash, restart, freeze and are partitioned. The simulator checks the
/// delivery guarantee for each message.
#[test]
#[ignore = "slow: a long simulation"]
fn no_message_is_silently_lost_under_random_faults() {
    for seed in few_seeds(10, 100) {
        let mut rng = ChaCha8Rng::seed_from_u64(seed);
        let mut cluster = SimCluster::builder().nodes(10).rng_seed(seed).loss(0.05).formed();
        let mut frozen = None;
        for round in 0..60 {
            let label = format!("n{}", rng.random_range(0..10));
            match rng.random_range(0..12) {
                0 if cluster.is_running(&label) && frozen.is_none() => cluster.power_off(&label),
                1 if cluster.is_running(&label) && frozen.is_none() => cluster.restart(&label),
                2 => cluster.isolate(&label),
                3 => cluster.partition(&["n0", "n1", "n2", "n3"]),
                4 | 5 => cluster.heal(),
                7 if cluster.is_running(&label) && frozen.is_none() => cluster.leave(&label),
                6 if frozen.is_none() && cluster.is_running(&label) => {
                    cluster.freeze(&label);
                    frozen = Some(label.clone());
                }
                _ => {}
            }
            for n in 0..rng.random_range(0..5) {
                let from = format!("n{}", rng.random_range(0..10));
                if cluster.is_running(&from) && frozen.as_ref() != Some(&from) {
                    // Pad some messages so that they have to be fragmented.
                    let padding = if n == 0 && round % 5 == 0 { 250 * round } else { 0 };
                    cluster.publish(&from, "cache", &format!("{round}.{n}{}", "-".repeat(padding)));
                }
            }
            cluster.run_for(millis(rng.random_range(1..4_000)));
            if rng.random_range(0..4) == 0
                && let Some(label) = frozen.take()
                && cluster.is_running(&label)
            {
                cluster.thaw(&label);
            }
            for n in 0..10 {
                let label = format!("n{n}");
                if !cluster.is_running(&label) && rng.random_range(0..4) == 0 {
                    cluster.start(&label);
                }
            }
        }
        cluster.heal();
        if let Some(label) = frozen.take()
            && cluster.is_running(&label)
        {
            cluster.thaw(&label);
        }
        cluster.expect_complete_within(secs(60));
        cluster.run_for(secs(15));
        cluster.assert_delivered(secs(10));
    }
}
