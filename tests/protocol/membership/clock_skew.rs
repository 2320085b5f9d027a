//! Wall clock skew. Membership uses the wall clock only for session ids.

use chisme_proto::{Event, Refusal, Warning};
use chisme_sim::{SimCluster, few_seeds, secs};

const HOUR: i64 = 3_600;
const YEAR: i64 = 365 * 24 * HOUR;

#[test]
fn restart_with_earlier_clock_keeps_its_name() {
    for seed in few_seeds(4, 20) {
        for back in [1, 60, HOUR, YEAR] {
            let mut cluster = SimCluster::of(6, seed);
            cluster.expect_complete_within(secs(5));
            cluster.run_for(secs(5));
            let old = cluster.session("n5");
            let since = cluster.now();
            cluster.setup("n5").clock_offset = -back;
            cluster.restart("n5");
            cluster.expect_within(secs(6), "the new process is known", |c| {
                let new = c.session("n5");
                (0..5).all(|i| c.member(&format!("n{i}"), "n5").is_some_and(|m| m.session == new))
                    && c.is_complete()
            });
            assert!(cluster.session("n5") > old, "the new session is higher than the old one");
            cluster.run_for(secs(30));
            for i in 0..5 {
                let label = format!("n{i}");
                let seen = cluster.comings_and_goings(&label, since);
                assert_eq!(seen, ["down n5", "up n5"], "{label}, {back} s back, seed {seed}");
            }
        }
    }
}

#[test]
fn rejoin_with_earlier_clock_keeps_its_name() {
    for seed in few_seeds(4, 20) {
        let mut cluster = SimCluster::of(6, seed);
        cluster.expect_complete_within(secs(5));
        cluster.leave("n5");
        cluster.run_for(secs(5));
        cluster.setup("n5").clock_offset = -HOUR;
        cluster.start("n5");
        cluster.expect_complete_within(secs(6));
        cluster.run_for(secs(30));
        cluster.assert_complete();
    }
}

#[test]
fn clocks_wrong_by_a_year_are_harmless() {
    for seed in few_seeds(4, 20) {
        let mut cluster = SimCluster::new(seed);
        for (label, offset) in [("n0", 0), ("ahead", YEAR), ("behind", -YEAR), ("n1", 0)] {
            cluster.setup(label).clock_offset = offset;
            cluster.start(label);
        }
        cluster.expect_complete_within(secs(5));
        let since = cluster.now();
        cluster.run_for(secs(120));
        cluster.assert_quiet(since, &[]);
        cluster.power_off("ahead");
        cluster.expect_complete_within(secs(12));
        cluster.setup("ahead").clock_offset = 0;
        cluster.start("ahead");
        cluster.expect_complete_within(secs(6));
    }
}

#[test]
fn clock_far_ahead_is_rejected_with_reason() {
    for seed in few_seeds(4, 20) {
        let mut cluster = SimCluster::of(3, seed);
        cluster.expect_complete_within(secs(5));
        let since = cluster.now();
        cluster.setup("future").clock_offset = 11 * YEAR;
        cluster.start("future");
        cluster.run_for(secs(30));
        cluster.assert_quiet(since, &["future"]);
        assert!(cluster.up_view("future").is_empty());
        let is_reported = |label: &str, peer_refused: bool| {
            cluster.log(label).events.iter().any(|(_, event)| {
                matches!(event, Event::Warning(Warning::Refused { by_peer, reason: Refusal::SessionTooFar { .. }, .. })
                    if *by_peer == peer_refused)
            })
        };
        assert!(is_reported("future", true) && is_reported("n0", false), "seed {seed}");
    }
}

/// Every clock in the cluster starts out wrong and is corrected while the nodes are running.
#[test]
fn running_nodes_notice_a_corrected_clock() {
    for seed in few_seeds(2, 10) {
        let mut cluster = SimCluster::of(3, seed);
        cluster.expect_complete_within(secs(5));
        cluster.begin_fault(
            format!("clock = {{ nodes = 'all', step_seconds = {} }}", 11 * YEAR).as_str(),
        );
        let since = cluster.now();
        // Wait for each node's next seed lookup, which is when it rereads the wall clock.
        cluster.run_for(secs(80));
        cluster.assert_quiet(since, &[]);
        cluster.setup("future").clock_offset = 11 * YEAR;
        cluster.start("future");
        cluster.expect_complete_within(secs(6));
    }
}

#[test]
fn clock_far_behind_is_harmless() {
    for seed in few_seeds(2, 10) {
        let mut cluster = SimCluster::of(3, seed);
        cluster.setup("past").clock_offset = -30 * YEAR;
        cluster.start("past");
        cluster.expect_complete_within(secs(6));
    }
}
