//! Records (tags and services) reach all nodes quickly, even if datagrams are lost.

use std::time::Duration;

use chisme_proto::{Record, RecordEdit, RecordError, ServiceStatus};
use chisme_sim::{SimCluster, few_seeds, millis, secs, seeds};

use super::fixtures::{known_after, merge};

/// Returns an edit that creates a record of nearly 64 KiB. Its content depends on `n`.
fn large(n: usize) -> RecordEdit {
    let value = |i: usize| format!("{n}-{i}-").repeat(4_000)[..16_000].to_owned();
    RecordEdit::SetTags((0..4).map(|i| (format!("k{i}"), value(i))).collect())
}

fn percentile(times: &mut [Duration], percent: usize) -> Duration {
    times.sort();
    times[(times.len() * percent).div_ceil(100) - 1]
}

#[test]
fn tag_change_reaches_all_nodes() {
    for seed in seeds(5) {
        let mut cluster = SimCluster::builder().nodes(5).rng_seed(seed).formed();
        cluster.edit_record("n0", merge("zone", "eu-1"));
        known_after(&mut cluster, "n0", secs(2));
        for label in cluster.running() {
            assert_eq!(cluster.known_of(&label, "n0").tags, [("zone", "eu-1")].into(), "{label}");
        }
    }
}

/// Changes eight tags in a 128-node cluster. Returns each change's propagation delay to each node.
fn tag_delays(seed: u64, loss: f64) -> Vec<Vec<Duration>> {
    let mut cluster = SimCluster::builder().nodes(128).rng_seed(seed).formed();
    cluster.loss(loss);
    let mut times = Vec::new();
    for n in 0..8 {
        let of = format!("n{}", 16 * n);
        cluster.edit_record(&of, merge("zone", &format!("eu-{n}")));
        times.push(known_after(&mut cluster, &of, secs(20)));
        cluster.run_for(secs(2));
    }
    times
}

#[test]
#[ignore = "slow: a long simulation"]
fn tag_change_reaches_128_nodes_in_1s() {
    for seed in few_seeds(1, 3) {
        for mut times in tag_delays(seed, 0.0) {
            let p99 = percentile(&mut times, 99);
            println!("128 nodes, no loss, seed {seed}: a tag change is seen after {p99:?} (p99)");
            assert!(p99 <= secs(1), "seed {seed}: {p99:?}");
        }
    }
}

#[test]
#[ignore = "slow: a long simulation"]
fn tag_change_reaches_128_nodes_despite_loss() {
    for seed in few_seeds(1, 3) {
        let p99 = percentile(&mut tag_delays(seed, 0.1).concat(), 99);
        println!("128 nodes, 10 % loss, seed {seed}: a tag change is seen after {p99:?} (p99)");
        assert!(p99 <= secs(1), "seed {seed}: {p99:?}");
    }
}

#[test]
#[ignore = "slow: a long simulation"]
fn large_record_reaches_128_nodes_despite_loss() {
    for (seed, loss) in few_seeds(1, 2).flat_map(|seed| [(seed, 0.0), (seed, 0.1)]) {
        let mut cluster = SimCluster::builder().nodes(128).rng_seed(seed).formed();
        cluster.loss(loss);
        cluster.edit_record("n5", large(0));
        let mut times = known_after(&mut cluster, "n5", secs(5));
        let len = cluster.known_of("n77", "n5").encoded_len();
        let (p50, worst) = (percentile(&mut times, 50), percentile(&mut times, 100));
        println!(
            "128 nodes, {loss} lost, seed {seed}: {len} bytes known after {p50:?}, at worst {worst:?}"
        );
        assert!(len > 64_000);
    }
}

#[test]
fn sync_repairs_a_missed_record_change() {
    for seed in seeds(3) {
        let mut cluster = SimCluster::builder().nodes(8).rng_seed(seed).formed();
        cluster.edit_record("n0", merge("zone", "eu-1"));
        known_after(&mut cluster, "n0", secs(2));
        cluster.run_for(secs(20));
        // Isolate n3 long enough for it to miss the updates, but not so long that it is declared
        // down.
        cluster.isolate("n3");
        cluster.edit_record("n0", merge("zone", "eu-2"));
        cluster.edit_record("n1", large(1));
        cluster.run_for(millis(2_500));
        assert_eq!(&cluster.known_of("n3", "n0").tags["zone"], "eu-1");
        cluster.heal();
        let mut times = known_after(&mut cluster, "n0", secs(15));
        times.extend(known_after(&mut cluster, "n1", secs(15)));
        println!("seed {seed}: repaired after {:?}", percentile(&mut times, 100));
    }
}

#[test]
fn restart_replaces_the_previous_record() {
    for seed in seeds(3) {
        let mut cluster = SimCluster::builder().nodes(5).rng_seed(seed).formed();
        for n in 0..5 {
            cluster.edit_record("n2", merge("run", &n.to_string()));
            cluster.run_for(secs(1));
        }
        known_after(&mut cluster, "n2", secs(2));
        // Version 1 of the new session must supersede version 5 of the old session.
        cluster.setup("n2").config.record = Record::default().with_tags([("zone", "eu-1")].into());
        cluster.restart("n2");
        cluster.expect_complete_within(secs(60));
        known_after(&mut cluster, "n2", secs(10));
        assert_eq!(cluster.known_of("n0", "n2").tags, [("zone", "eu-1")].into());

        // A restart with an empty record must clear the old record.
        cluster.setup("n2").config.record = Record::default();
        cluster.restart("n2");
        cluster.expect_complete_within(secs(60));
        known_after(&mut cluster, "n2", secs(10));
        assert!(cluster.known_of("n0", "n2").is_empty());
    }
}

#[test]
#[ignore = "slow: a long simulation"]
fn concurrent_starts_exchange_all_records() {
    for seed in seeds(2) {
        let mut cluster = SimCluster::new(seed);
        for n in 0..64 {
            let label = format!("n{n}");
            cluster.setup(&label).config.record =
                Record::default().with_tags([("number", &n.to_string())].into());
            cluster.start(&label);
        }
        cluster.expect_complete_within(secs(60));
        let since = cluster.now();
        for n in 0..64 {
            known_after(&mut cluster, &format!("n{n}"), secs(5));
        }
        assert!(cluster.now() - since <= secs(5));
        println!("seed {seed}: all records are known {:?} after the views", cluster.now() - since);

        // A newcomer receives all records quickly.
        cluster.run_for(secs(20));
        cluster.start("late");
        cluster.expect_complete_within(secs(60));
        let since = cluster.now();
        for n in 0..64 {
            known_after(&mut cluster, &format!("n{n}"), secs(5));
        }
        assert!(cluster.now() - since <= secs(5));
        println!("seed {seed}: a newcomer has them {:?} after its view", cluster.now() - since);
    }
}

#[test]
fn raised_session_keeps_its_record() {
    for seed in seeds(5) {
        let mut cluster = SimCluster::builder().nodes(5).rng_seed(seed).formed();
        cluster.edit_record("n2", merge("run", "1"));
        known_after(&mut cluster, "n2", secs(2));
        let old = cluster.session("n2");
        cluster.setup("n2").config.record = Record::default().with_tags([("run", "2")].into());
        cluster.setup("n2").clock_offset = -3_600;
        cluster.restart("n2");
        cluster.expect_complete_within(secs(20));
        known_after(&mut cluster, "n2", secs(10));
        assert!(cluster.session("n2") > old);
        assert_eq!(&cluster.known_of("n0", "n2").tags["run"], "2");
    }
}

#[test]
fn longest_name_leaves_room_for_fragments() {
    let mut cluster = SimCluster::new(1);
    for n in 0..3 {
        let name = format!("n{n}@{}", "h".repeat(252));
        cluster.setup(&format!("n{n}")).name = name.parse().expect("255 bytes");
        cluster.start(&format!("n{n}"));
    }
    cluster.expect_complete_within(secs(10));
    for n in 0..3 {
        let label = format!("n{n}");
        cluster.edit_record(&label, large(n));
        known_after(&mut cluster, &label, secs(5));
    }
}

#[test]
#[ignore = "slow: a long simulation"]
fn merge_exchanges_records_changed_during_partition() {
    for seed in seeds(3) {
        let mut cluster = SimCluster::builder().nodes(10).rng_seed(seed).formed();
        for label in cluster.running() {
            cluster.edit_record(&label, merge("side", "none"));
        }
        cluster.run_for(secs(5));
        cluster.partition(&["n0", "n1", "n2", "n3"]);
        cluster.run_for(secs(60));
        for label in cluster.running() {
            let side = if ["n0", "n1", "n2", "n3"].contains(&&*label) { "few" } else { "many" };
            cluster.edit_record(&label, merge("side", side));
        }
        cluster.run_for(secs(5));
        assert_eq!(&cluster.known_of("n9", "n0").tags["side"], "none");
        assert_eq!(&cluster.known_of("n1", "n0").tags["side"], "few");
        cluster.heal();
        cluster.expect_complete_within(secs(120));
        let since = cluster.now();
        for label in cluster.running() {
            known_after(&mut cluster, &label, secs(15));
        }
        println!("seed {seed}: all records {:?} after all views", cluster.now() - since);
    }
}

#[test]
fn rapid_changes_cause_few_broadcasts() {
    let mut cluster = SimCluster::builder().nodes(5).rng_seed(1).formed();
    for n in 0..500 {
        cluster.edit_record("n0", merge("n", &n.to_string()));
        cluster.run_for(millis(2));
    }
    known_after(&mut cluster, "n0", secs(2));
    assert_eq!(&cluster.known_of("n4", "n0").tags["n"], "499");
    let published = cluster.counters("n0").records_published;
    assert!((4..=7).contains(&published), "{published} in a second");

    for n in 0..500 {
        cluster.edit_record("n0", merge("n", &format!("again {n}")));
    }
    known_after(&mut cluster, "n0", secs(2));
    assert_eq!(
        cluster.counters("n0").records_published,
        published + 1,
        "edits at the same time share one update"
    );
}

#[test]
fn invalid_record_edit_is_not_published() {
    let mut cluster = SimCluster::builder().nodes(3).rng_seed(1).formed();
    let value = |_| "x".repeat(14_000);
    let tags = (0..5).map(|n| (n.to_string(), value(n))).collect();
    let request = cluster.edit_record("n0", RecordEdit::SetTags(tags));
    let paused = RecordEdit::SetStatus { name: "b".to_owned(), status: ServiceStatus::Paused };
    let other = cluster.edit_record("n0", paused);
    let answers = &cluster.log("n0").edited;
    let large =
        |error: &RecordError| matches!(error, RecordError::TooLarge { bytes } if *bytes > 70_000);
    assert!(
        matches!(&answers[0], (id, Err(error)) if *id == request && large(error)),
        "{answers:?}"
    );
    assert_eq!(answers[1], (other, Err(RecordError::NotRegistered("b".to_owned()))));
    cluster.run_for(secs(2));
    assert_eq!(cluster.counters("n0").records_published, 0);
}

#[test]
#[ignore = "slow: a long simulation"]
fn idle_records_cause_no_traffic() {
    let sent = |cluster: &SimCluster| -> u64 {
        let of = |label| cluster.counters(label).bytes_sent;
        cluster.running().iter().map(|label| of(label)).sum()
    };
    let mut rate = [0; 2];
    for (n, rate) in rate.iter_mut().enumerate() {
        let mut cluster = SimCluster::builder().nodes(32).rng_seed(3).formed();
        if n == 1 {
            for label in cluster.running() {
                cluster.edit_record(&label, merge("zone", "eu-1"));
            }
        }
        cluster.run_for(secs(60));
        let before = sent(&cluster);
        cluster.run_for(secs(100));
        *rate = (sent(&cluster) - before) / 32 / 100;
        for label in cluster.running() {
            let counters = cluster.counters(&label);
            assert_eq!((counters.transfers_refused, counters.fetches_dropped), (0, 0));
        }
    }
    let [without, with] = rate;
    println!("at rest: {without} bytes a second without records, {with} with");
    assert!(with <= without + 1, "{without} and {with}");
}
