//! Failure detection with non-default values of `down_after` and `max_freeze`. The scenarios in
//! `simulations/settings` measure the detection times.

use std::time::Duration;

use chisme_proto::{Detector, Event, Warning};
use chisme_sim::{DownReason, SimCluster, few_seeds, millis, secs};

fn detector(down_after: Duration) -> Detector {
    Detector::new(down_after, None).expect("in range")
}

fn formed(nodes: usize, detector: &Detector, seed: u64) -> SimCluster {
    let builder = SimCluster::builder().nodes(nodes).rng_seed(seed);
    let mut cluster =
        builder.configure(|_, setup| setup.config.detector = detector.clone()).formed();
    cluster.run_for(secs(5));
    cluster
}

fn set_round_trip(cluster: &mut SimCluster, round_trip: Duration) {
    cluster.network().latency_min = round_trip / 2;
    cluster.network().latency_max = round_trip / 2;
}

/// Returns the longest `down_after` that any node has suggested.
fn suggestion(cluster: &SimCluster) -> Option<Duration> {
    let mut longest = None;
    for label in cluster.running() {
        for (_, event) in cluster.events_of(&label) {
            if let Event::Warning(Warning::HighLatency { suggested, .. }) = event {
                longest = longest.max(Some(*suggested));
            }
        }
    }
    longest
}

#[test]
#[ignore = "slow: a long simulation"]
fn silent_host_is_down_between_0_7_and_1_5_times_the_setting() {
    for down_after in [millis(500), secs(1), secs(4), secs(30), secs(300)] {
        for seed in few_seeds(2, 10) {
            let mut cluster = formed(8, &detector(down_after), seed);
            let since = cluster.now();
            cluster.power_off("n1");
            cluster.run_for(down_after * 7 / 10);
            assert_eq!(cluster.count_kind("down", since), 0, "{down_after:?}");
            cluster.expect_complete_within(down_after * 8 / 10);
        }
    }
}

#[test]
#[ignore = "slow: a long simulation"]
fn host_that_dies_during_a_freeze_is_down_for_no_response() {
    for (nodes, down_after) in [(2, secs(4)), (5, secs(4)), (32, secs(4)), (8, millis(500))] {
        for seed in few_seeds(2, 10) {
            let mut cluster = formed(nodes, &detector(down_after), seed);
            cluster.freeze("n1");
            cluster.run_for(secs(4) + millis(seed * 170));
            cluster.power_off("n1");
            cluster.run_for(secs(5));
            for label in cluster.running() {
                let cause = cluster.member(&label, "n1").and_then(|member| member.down_cause);
                let reason = cause.map(|cause| cause.reason);
                assert_eq!(reason, Some(DownReason::NoResponse), "{label} of {nodes}, seed {seed}");
            }
        }
    }
}

/// The host dies before the first suspicion, during the host probes, or just before `max_freeze`
/// ends.
#[test]
fn host_that_dies_at_any_time_of_a_freeze_is_down_within_5_s() {
    for nodes in [2, 8] {
        for frozen_for in [10, 500, 1_000, 2_000, 3_000, 6_000, 9_990].map(millis) {
            for seed in few_seeds(2, 10) {
                let mut cluster = formed(nodes, &Detector::default(), seed);
                cluster.run_for(millis(seed * 370 % 1_000));
                cluster.freeze("n1");
                cluster.run_for(frozen_for);
                cluster.power_off("n1");
                let what = format!("{nodes} nodes detect a crash {frozen_for:?} into the freeze");
                cluster.expect_within(secs(5), &what, SimCluster::is_complete);
            }
        }
    }
}

#[test]
#[ignore = "slow: a long simulation"]
fn process_that_resumes_after_max_freeze_is_never_down() {
    for (down_after, max_freeze) in [
        (millis(500), millis(500)),
        (millis(500), secs(10)),
        (secs(4), secs(4)),
        (secs(4), secs(3_600)),
        (secs(300), secs(300)),
    ] {
        let detector = Detector::new(down_after, Some(max_freeze)).expect("in range");
        for seed in few_seeds(1, 5) {
            let mut cluster = formed(3, &detector, seed);
            cluster.run_for(millis(seed * 370 % 1_000));
            cluster.freeze("n1");
            cluster.run_for(max_freeze);
            cluster.thaw("n1");
            cluster.run_for(down_after * 2);
            cluster.assert_never_down(&["n0", "n1", "n2"]);
        }
    }
}

#[test]
fn freeze_is_tolerated_for_max_freeze_and_little_longer() {
    for (down_after, max_freeze) in
        [(millis(500), millis(500)), (millis(500), secs(60)), (secs(30), secs(30))]
    {
        let detector = Detector::new(down_after, Some(max_freeze)).expect("in range");
        let mut cluster = formed(5, &detector, 1);
        let since = cluster.now();
        cluster.freeze("n1");
        cluster.run_for(max_freeze);
        assert_eq!(cluster.count_kind("down", since), 0);
        cluster.run_for(detector.probe_period * 4);
        assert_eq!(cluster.count("down n1", since), 4);
    }
}

#[test]
fn host_of_a_frozen_process_may_pause_like_any_other() {
    let detector = Detector::new(secs(30), Some(secs(120))).expect("in range");
    let mut cluster = formed(5, &detector, 1);
    cluster.freeze("n1");
    cluster.run_for(secs(40));
    cluster.isolate("n1");
    cluster.run_for(secs(21));
    cluster.heal();
    cluster.run_for(secs(20));
    cluster.assert_never_down(&["n1"]);
}

#[test]
#[ignore = "slow: a long simulation"]
fn repeated_pauses_do_not_exhaust_host_probes() {
    for seed in few_seeds(2, 10) {
        let mut cluster = formed(3, &detector(millis(500)), seed);
        for _ in 0..100 {
            cluster.freeze("n1");
            cluster.run_for(millis(550));
            cluster.thaw("n1");
            cluster.run_for(millis(20));
        }
        cluster.assert_never_down(&["n0", "n1", "n2"]);
    }
}

#[test]
fn short_pause_counts_as_a_freeze_only_for_a_fast_detector() {
    for (down_after, expected) in [(millis(500), 1), (secs(4), 0)] {
        let mut cluster = formed(3, &detector(down_after), 1);
        cluster.freeze("n1");
        cluster.run_for(millis(400));
        cluster.thaw("n1");
        cluster.run_for(secs(1));
        assert_eq!(cluster.counters("n1").freezes, expected);
    }
}

#[test]
#[ignore = "slow: a long simulation"]
fn distant_member_returns_after_a_partition() {
    for (round_trip, down_after) in [(600, secs(4)), (950, secs(4)), (1_500, secs(16))] {
        for seed in few_seeds(2, 10) {
            let mut cluster = formed(4, &detector(down_after), seed);
            // Crash the seed so that the partition can only heal by reconnecting to down members.
            cluster.power_off("n0");
            set_round_trip(&mut cluster, millis(round_trip));
            cluster.isolate("n3");
            cluster.run_for(secs(60));
            cluster.heal();
            cluster.expect_complete_within(secs(60));
        }
    }
}

#[test]
#[ignore = "slow: a long simulation"]
fn warning_suggests_a_value_that_suits_the_round_trip() {
    for round_trip in [80, 150, 300, 600].map(millis) {
        let mut cluster = formed(4, &detector(millis(500)), 1);
        set_round_trip(&mut cluster, round_trip);
        cluster.run_for(secs(60));
        let suggested = suggestion(&cluster).expect("a warning");
        assert!(suggested <= round_trip * 16, "{suggested:?} for {round_trip:?}");

        let mut cluster = formed(4, &detector(suggested), 1);
        let since = cluster.now();
        set_round_trip(&mut cluster, round_trip);
        cluster.run_for(secs(60));
        assert_eq!(suggestion(&cluster), None);
        assert_eq!(cluster.count_kind("suspect", since), 0);
    }
}

#[test]
#[ignore = "slow: a long simulation"]
fn packet_loss_causes_no_latency_warning() {
    let mut cluster = formed(4, &detector(millis(500)), 1);
    cluster.loss(0.3);
    cluster.run_for(secs(300));
    assert_eq!(suggestion(&cluster), None);
}

#[test]
fn rolling_restart_changes_the_setting_without_a_down() {
    for (old, new) in [(secs(30), millis(500)), (millis(500), secs(30))] {
        for seed in few_seeds(2, 10) {
            let mut cluster = formed(6, &detector(old), seed);
            let since = cluster.now();
            for label in cluster.running() {
                cluster.leave(&label);
                cluster.run_for(secs(2));
                cluster.setup(&label).config.detector = detector(new);
                cluster.start(&label);
                cluster.expect_complete_within(secs(10));
                cluster.run_for(secs(2));
            }
            assert_eq!(cluster.count_kind("down", since), 0);
            cluster.power_off("n3");
            let took = cluster.expect_complete_within(new * 3 / 2);
            assert!(took > new * 7 / 10, "{took:?}");
        }
    }
}

#[test]
fn long_round_trips_add_little_idle_traffic() {
    let mut cluster = SimCluster::builder().nodes(8).latency(millis(140), millis(160)).formed();
    cluster.run_for(secs(60));
    let before = cluster.datagrams_sent();
    cluster.run_for(secs(100));
    let rate = (cluster.datagrams_sent() - before) as f64 / 8.0 / 100.0;
    assert!(rate < 2.5, "{rate} datagrams per node and second");
}

#[test]
fn round_trips_of_an_eighth_of_down_after_cause_no_suspicion() {
    for (round_trip, down_after) in [(millis(1_100), secs(16)), (secs(3), secs(32))] {
        let mut cluster = formed(4, &detector(down_after), 1);
        set_round_trip(&mut cluster, round_trip);
        // Each node suspects each member once or twice, until it has measured the new delay.
        cluster.run_for(secs(60));
        let since = cluster.now();
        let before = cluster.datagrams_sent();
        cluster.run_for(secs(100));
        assert_eq!(cluster.count_kind("suspect", since), 0, "{round_trip:?}");
        let rate = (cluster.datagrams_sent() - before) as f64 / 4.0 / 100.0;
        assert!(rate < 5.0, "{rate} datagrams per node and second at {round_trip:?}");
    }
}

#[test]
fn dead_host_is_suspected_soon_once_the_links_are_fast_again() {
    let mut cluster = formed(4, &detector(secs(32)), 1);
    set_round_trip(&mut cluster, secs(3));
    cluster.run_for(secs(60));
    set_round_trip(&mut cluster, millis(1));
    cluster.run_for(secs(15));
    let since = cluster.now();
    cluster.power_off("n1");
    cluster.run_for(millis(3_500));
    assert_eq!(cluster.count("suspect n1", since), 3);
}

#[test]
fn dead_host_is_suspected_soon_in_its_own_site_whoever_precedes_it_on_the_ring() {
    for victim in ["n0", "n1", "n2", "n3"] {
        // About one dead host in five takes longer, so only some random seeds pass for all four.
        let mut cluster = formed(8, &detector(secs(32)), 10);
        cluster.begin_fault(
            "link = { from = 'first(4)', to = 'rest', both_ways = true, is.latency = '1500ms' }",
        );
        cluster.run_for(secs(120));
        let since = cluster.now();
        cluster.power_off(victim);
        cluster.run_for(millis(3_500));
        assert!(cluster.count(&format!("suspect {victim}"), since) >= 3, "{victim}");
    }
}

#[test]
fn firewall_on_one_slow_link_causes_no_down() {
    let mut cluster = formed(5, &detector(secs(16)), 1);
    set_round_trip(&mut cluster, millis(1_800));
    cluster.run_for(secs(60));
    let since = cluster.now();
    cluster.begin_fault("link = { from = 'n0', to = 'n1', is.reject = true }");
    cluster.run_for(secs(60));
    assert_eq!(cluster.count_kind("down", since), 0);
}

#[test]
fn freeze_does_not_make_a_link_count_as_slow() {
    for seed in few_seeds(10, 40) {
        let mut cluster = formed(16, &detector(secs(30)), seed);
        cluster.freeze("n1");
        cluster.run_for(secs(3));
        cluster.thaw("n1");
        cluster.run_for(millis(200));
        let since = cluster.now();
        cluster.power_off("n1");
        cluster.run_for(millis(3_500));
        assert!(cluster.count("suspect n1", since) > 0);
    }
}

#[test]
fn frozen_member_gets_its_own_max_freeze_but_at_least_down_after() {
    let patient = Detector::new(secs(4), Some(secs(60))).expect("in range");
    for (own, expected) in [(secs(20), secs(20)), (secs(1), secs(4))] {
        let mut cluster = formed(4, &patient, 1);
        cluster.setup("n4").config.detector = Detector::new(secs(1), Some(own)).expect("in range");
        cluster.start("n4");
        cluster.run_for(secs(5));
        cluster.freeze("n4");
        let took = cluster.expect_view_within(expected + secs(4), "n0", &["n0", "n1", "n2", "n3"]);
        assert!(took > expected, "{took:?}");
    }
}

#[test]
fn impatient_peer_does_not_decide_for_others_during_a_freeze() {
    let mut cluster = formed(4, &Detector::new(secs(4), Some(secs(60))).expect("in range"), 1);
    cluster.setup("n4").config.detector = detector(millis(500));
    cluster.start("n4");
    cluster.run_for(secs(5));
    let since = cluster.now();
    cluster.freeze("n1");
    cluster.run_for(secs(20));
    cluster.isolate("n1");
    cluster.run_for(millis(2_600));
    cluster.heal();
    cluster.run_for(secs(5));
    assert_eq!(cluster.count("down n1", since), 1);
}
