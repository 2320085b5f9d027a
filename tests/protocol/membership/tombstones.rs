//! Members that are down or have left are eventually forgotten but can still rejoin. The number of
//! tombstones stays bounded.

use chisme_proto::Rejection;
use chisme_sim::{SimCluster, few_seeds, millis, secs, seeds};

#[test]
fn member_that_never_returns_is_forgotten() {
    for seed in few_seeds(2, 10) {
        let mut cluster = SimCluster::new(seed);
        for number in 0..8 {
            let name = format!("n{number}");
            cluster.setup(&name).config.forget_after = secs(60);
            cluster.start(&name);
        }
        cluster.expect_complete_within(secs(5));
        cluster.power_off("n3");
        cluster.expect_within(secs(12), "all nodes report the crash", SimCluster::is_complete);
        cluster.run_for(secs(50));
        assert!(cluster.member("n0", "n3").is_some());
        cluster.run_for(secs(30));
        assert!(cluster.member("n0", "n3").is_none());
        // A forgotten member can rejoin like any new node.
        cluster.start("n3");
        cluster.expect_complete_within(secs(10));
    }
}

/// An operator calls `forget` on a member that is alive but partitioned. The member must still
/// rejoin when the partition heals.
#[test]
fn forgotten_member_that_was_cut_off_returns() {
    let cases: [(&[&str], &str, &str); 4] = [
        (&["n4"], "n4", "n0"),
        (&["n4"], "n0", "n4"),
        (&["n0", "n1", "n5"], "n0", "n2"),
        (&["n0", "n1", "n5"], "n2", "n0"),
    ];
    for (away, by, forgotten) in cases {
        for seed in few_seeds(2, 10) {
            let mut cluster = SimCluster::of(6, seed);
            cluster.expect_complete_within(secs(5));
            cluster.partition(away);
            cluster.expect_within(secs(20), "it is down", |cluster| {
                !cluster.up_view(by).contains(forgotten)
            });
            cluster.run_for(secs(10));
            cluster.forget(by, forgotten);
            cluster.run_for(secs(2));
            let begun = cluster.now();
            cluster.heal();
            cluster.expect_complete_within(secs(10));
            cluster.run_for(secs(10));
            assert_eq!(cluster.count(&format!("down {forgotten}"), begun), 0, "{away:?} {by}");
        }
    }
}

#[test]
fn forgotten_member_that_was_frozen_returns() {
    for seed in few_seeds(2, 10) {
        let mut cluster = SimCluster::of(6, seed);
        cluster.expect_complete_within(secs(5));
        cluster.freeze("n3");
        cluster
            .expect_within(secs(20), "it is down", |cluster| !cluster.up_view("n0").contains("n3"));
        cluster.forget("n0", "n3");
        cluster.run_for(secs(2));
        cluster.thaw("n3");
        cluster.expect_complete_within(secs(10));
    }
}

/// Maximum number of tombstones in a small cluster.
const TOMBSTONES: usize = 256;

#[test]
#[ignore = "slow: a long simulation"]
fn tombstones_stay_bounded_after_merges() {
    for seed in seeds(1) {
        let mut cluster = SimCluster::of(8, seed);
        cluster.expect_complete_within(secs(5));
        for round in 0..3 {
            start_and_stop_many(&mut cluster, round, |cluster, label| cluster.leave(label));
            cluster.isolate("n3");
            cluster.run_for(secs(30));
            cluster.heal();
            cluster.expect_complete_within(secs(60));
            // The limit applies to tombstones that are a minute old.
            cluster.run_for(secs(62));
            let remembered = cluster.members("n3").len() - cluster.up_view("n3").len();
            // The number of tombstones may exceed `remembered`, because n3 also keeps tombstones
            // for members that it never saw alive.
            let tombstones = cluster.status("n3").tombstones;
            assert!(remembered <= tombstones, "round {round}: {remembered} of {tombstones}");
            assert!(tombstones <= TOMBSTONES, "round {round}: {tombstones}");

            // n3 must soon stop trying to reconnect to members that have left, even after a merge.
            cluster.run_for(secs(20));
            let tried = cluster.counters("n3").heal_attempts;
            cluster.run_for(secs(60));
            assert_eq!(cluster.counters("n3").heal_attempts, tried);
        }
    }
}

#[test]
#[ignore = "slow: a long simulation"]
fn forgotten_member_is_accepted_again() {
    for seed in seeds(1) {
        let mut cluster = SimCluster::new(seed);
        for label in ["n0", "n1", "n2", "n3", "n4", "n5"] {
            let detector = &mut cluster.setup(label).config.detector;
            (detector.probe_period, detector.probe_timeout) = (millis(100), millis(50));
            cluster.start(label);
        }
        cluster.expect_complete_within(secs(5));
        cluster.isolate("n5");
        cluster.run_for(secs(10));
        for round in 0..2 {
            start_and_stop_many(&mut cluster, round, SimCluster::power_off);
        }
        assert_eq!(cluster.member("n1", "n5"), None, "n1 has forgotten n5");
        cluster.heal();
        cluster.expect_complete_within(secs(60));
        cluster.run_for(secs(10));
        let replayed = |cluster: &SimCluster| {
            let by = |label| cluster.counters(label).rejected(Rejection::Replayed);
            ["n0", "n1", "n2", "n3", "n4"].map(by)
        };
        let before = replayed(&cluster);
        cluster.run_for(secs(60));
        assert_eq!(replayed(&cluster), before, "datagrams of n5 are accepted");
    }
}

/// Starts 240 nodes and stops each with `stop`.
fn start_and_stop_many(cluster: &mut SimCluster, round: u64, stop: impl Fn(&mut SimCluster, &str)) {
    for wave in 0..6 {
        let labels: Vec<String> = (0..40).map(|i| format!("pod-{round}-{wave}-{i}")).collect();
        labels.iter().for_each(|label| cluster.start(label));
        cluster.run_for(millis(1_500));
        for label in &labels {
            stop(cluster, label);
            cluster.run_for(millis(30));
        }
        cluster.run_for(secs(10));
    }
}
