//! Tests that readers receive the messages themselves after a partition or freeze of just under
//! 60 s. The senders keep publishing afterwards, because new messages evict old ones from the log.

use std::time::Duration;

use chisme_sim::{SimCluster, few_seeds, millis, secs};

use super::fixtures::{settled, texts};

const OUTAGE: Duration = Duration::from_millis(59_900);

/// Publishes a message of `len` bytes from each sender every 500 ms, for exactly `time`.
fn publish_for(cluster: &mut SimCluster, senders: &[&str], len: usize, time: Duration) {
    let end = cluster.now() + time;
    while cluster.now() < end {
        for sender in senders {
            cluster.publish(sender, "cache", &format!("{sender:<len$}"));
        }
        cluster.run_for(millis(500).min(end - cluster.now()));
    }
}

/// Publishes for 15 s more, and asserts that every node has received every message of each sender.
fn assert_all_catch_up(cluster: &mut SimCluster, senders: &[&str]) {
    publish_for(cluster, senders, 0, secs(15));
    cluster.run_for(secs(15));
    for sender in senders {
        let published = &cluster.log(sender).published;
        assert!(published.iter().all(|(_, result)| result.is_ok()), "{sender}: {published:?}");
        for label in cluster.running() {
            let texts = texts(cluster, &label);
            let got = texts.iter().filter(|text| text.trim_end() == *sender).count();
            if got != published.len() {
                cluster.fail(&format!("{label} got {got} of {} from {sender}", published.len()));
            }
        }
    }
}

#[test]
#[ignore = "slow: a long simulation"]
fn both_sides_catch_up_after_a_partition_of_just_under_60_s() {
    for seed in few_seeds(2, 10) {
        let mut cluster = settled(8, seed);
        cluster.partition(&["n0", "n1", "n2", "n3"]);
        publish_for(&mut cluster, &["n3", "n5"], 0, OUTAGE);
        cluster.heal();
        assert_all_catch_up(&mut cluster, &["n3", "n5"]);
    }
}

#[test]
#[ignore = "slow: a long simulation"]
fn reader_catches_up_after_a_freeze_of_just_under_60_s() {
    for seed in few_seeds(2, 10) {
        let mut cluster = settled(8, seed);
        cluster.freeze("n5");
        publish_for(&mut cluster, &["n3"], 0, OUTAGE);
        cluster.thaw("n5");
        assert_all_catch_up(&mut cluster, &["n3"]);
    }
}

/// 120 messages of 8,500 bytes fill 98 % of the log, including its overhead for each message.
#[test]
#[ignore = "slow: a long simulation"]
fn isolated_reader_catches_up_on_almost_1_mib_after_just_under_60_s() {
    for seed in few_seeds(1, 3) {
        let mut cluster = settled(3, seed);
        cluster.isolate("n2");
        publish_for(&mut cluster, &["n1"], 8_500, OUTAGE);
        cluster.heal();
        assert_all_catch_up(&mut cluster, &["n1"]);
    }
}
