//! Hundreds of nodes start or restart within seconds.

use std::ops::Range;
use std::sync::Arc;

use chisme_proto::{Event, Instant, Record, Refusal, Warning};
use chisme_sim::{SimCluster, millis, secs, seeds};

fn labels(numbers: Range<usize>) -> Vec<String> {
    numbers.map(|n| format!("n{n}")).collect()
}

/// Starts the nodes at a rate of 100 per second.
fn start(cluster: &mut SimCluster, labels: &[String]) {
    for label in labels {
        cluster.start(label);
        cluster.run_for(millis(10));
    }
}

/// Restarts the nodes one at a time, every 60 ms.
fn restart(cluster: &mut SimCluster, labels: &[String]) {
    for label in labels {
        cluster.leave(label);
        cluster.run_for(millis(60));
        if cluster.is_running(label) {
            // The node is still waiting for peers to acknowledge its leave, so stop it by force.
            cluster.power_off(label);
        }
        cluster.start(label);
    }
}

fn bytes_sent(cluster: &SimCluster, labels: &[String]) -> u64 {
    labels.iter().map(|label| cluster.counters(label).bytes_sent).sum()
}

#[test]
#[ignore = "slow: a long simulation"]
fn simultaneous_start_keeps_member_limit() {
    for seed in seeds(1) {
        let mut cluster = SimCluster::new(seed);
        let all = labels(0..130);
        for label in &all {
            cluster.setup(label).config.max_members = 99;
            cluster.start(label);
        }
        cluster.run_for(secs(20));
        let members = cluster.up_view("n0");
        assert_eq!(members.len(), 99);
        assert!(reports_full(&cluster, "n0"));
        for label in &all[1..] {
            if members.contains(label) {
                assert_eq!(cluster.up_view(label).len(), 99, "{label}");
            } else {
                assert!(reports_full(&cluster, label), "{label}");
                assert!(cluster.up_view(label).is_empty(), "{label}");
            }
        }
        assert_eq!(cluster.count_kind("suspect", Instant::default()), 0);
    }
}

#[test]
#[ignore = "slow: a long simulation"]
fn views_agree_when_seeds_exceed_limit() {
    for seed in seeds(2) {
        let mut cluster = SimCluster::new(seed);
        let all = labels(0..40);
        for (n, label) in all.iter().enumerate() {
            let setup = cluster.setup(label);
            setup.config.max_members = 29;
            setup.seeds = Some(vec![format!("n{}", (n + 1) % 3)]);
        }
        start(&mut cluster, &all[..3]);
        cluster.expect_complete_within(secs(5));
        for label in &all[3..] {
            cluster.start(label);
        }
        cluster.expect_complete_within(secs(10));
        for label in &all {
            assert!(cluster.counters(label).members_over_limit > 0, "{label}");
        }
        cluster.start("late");
        cluster.run_for(secs(30));
        assert!(reports_full(&cluster, "late"));
        assert!(cluster.up_view("late").is_empty());
        assert_eq!(cluster.count_kind("suspect", Instant::default()), 0);

        // The member limit applies only to newcomers, so a partitioned member can still rejoin.
        cluster.power_off("late");
        cluster.isolate("n20");
        cluster.run_for(secs(60));
        cluster.heal();
        cluster.expect_complete_within(secs(10));
    }
}

#[test]
fn member_table_is_capped_at_twice_the_limit() {
    let mut cluster = SimCluster::new(1);
    cluster.setup("n1").config.max_members = 3;
    start(&mut cluster, &labels(0..10));
    cluster.run_for(secs(10));
    assert_eq!(cluster.up_view("n1").len(), 6);
}

fn reports_full(cluster: &SimCluster, label: &str) -> bool {
    let mut events = cluster.events_of(label).iter();
    events.any(|(_, event)| {
        matches!(event, Event::Warning(Warning::Refused { reason: Refusal::Full { .. }, .. }))
    })
}

#[test]
#[ignore = "slow: a long simulation"]
fn quick_restarts_are_cheap_and_never_down() {
    for seed in seeds(2) {
        let mut cluster = SimCluster::builder().nodes(300).rng_seed(seed).acquainted();
        let observers = labels(200..300);
        restart(&mut cluster, &labels(1..100));
        let before = bytes_sent(&cluster, &observers);
        restart(&mut cluster, &labels(100..200));
        let for_each_restart = (bytes_sent(&cluster, &observers) - before) / 100 / 100;
        cluster.expect_complete_within(secs(10));
        assert_eq!(cluster.count_kind("down", Instant::default()), 0);
        assert!(for_each_restart < 700, "{for_each_restart} bytes");
    }
}

#[test]
#[ignore = "slow: a long simulation"]
fn crashed_host_is_detected_during_restarts() {
    for seed in seeds(1) {
        let mut cluster = SimCluster::builder().nodes(300).rng_seed(seed).acquainted();
        restart(&mut cluster, &labels(1..80));
        cluster.isolate("n299");
        // These 166 restarts take ten seconds, which is enough time to declare n299 down.
        restart(&mut cluster, &labels(80..246));
        for observer in labels(246..299) {
            assert!(!cluster.up_view(&observer).contains("n299"), "{observer}");
        }
    }
}

#[test]
fn simulated_nodes_store_each_record_once() {
    let mut cluster = SimCluster::new(1);
    let tags = [("zone".to_owned(), "a".to_owned())];
    cluster.setup("n0").config.record = Record::default().with_tags(tags.into());
    start(&mut cluster, &labels(0..3));
    cluster.run_for(secs(3));
    let record = cluster.known_of("n1", "n0");
    assert_eq!(&record.tags["zone"], "a");
    assert!(Arc::ptr_eq(&record, &cluster.known_of("n2", "n0")));
}
