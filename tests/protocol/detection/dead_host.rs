//! Each node reports a crashed member as down exactly once and never reports a healthy member.

use std::time::Duration;

use chisme_proto::MemberState;
use chisme_sim::{SimCluster, few_seeds, millis, secs};

fn formed(nodes: usize, seed: u64) -> SimCluster {
    let mut cluster = SimCluster::of(nodes, seed);
    cluster.expect_complete_within(secs(5));
    cluster.run_for(secs(15) + millis(seed * 137 % 1_000));
    cluster
}

#[test]
#[ignore = "slow: a long simulation"]
fn dead_host_is_detected_within_twelve_seconds() {
    for seed in few_seeds(6, 30) {
        let mut cluster = formed(32, seed);
        let victim = format!("n{}", seed % 32);
        let since = cluster.now();
        cluster.power_off(&victim);
        cluster.expect_within(secs(12), "all nodes report the crash", SimCluster::is_complete);
        cluster.run_for(secs(60));
        assert_eq!(cluster.count(&format!("down {victim}"), since), 31);
        assert_eq!(cluster.count_kind("down", since), 31, "no other member is reported down");
        assert_eq!(cluster.count_kind("up", since), 0);
        let observer = format!("n{}", (seed + 1) % 32);
        let remembered =
            cluster.member(&observer, &victim).expect("the observer keeps a tombstone");
        assert_eq!(remembered.state, MemberState::Down);
    }
}

#[test]
fn survivor_of_two_detects_the_crash() {
    for seed in few_seeds(6, 30) {
        let mut cluster = formed(2, seed);
        cluster.power_off("n1");
        cluster.expect_within(secs(12), "n0 is alone", |c| c.up_view("n0").is_empty());
    }
}

#[test]
#[ignore = "slow: a long simulation"]
fn crash_of_a_quarter_is_detected() {
    for seed in few_seeds(2, 10) {
        let mut cluster = formed(32, seed);
        let since = cluster.now();
        (0..8).for_each(|i| cluster.power_off(&format!("n{}", i * 4)));
        cluster.expect_complete_within(secs(40));
        cluster.run_for(secs(30));
        assert_eq!(cluster.count_kind("down", since), 8 * 24, "each survivor reports each crash");
    }
}

#[test]
fn crash_right_after_joining_is_detected() {
    for seed in few_seeds(4, 20) {
        let mut cluster = formed(8, seed);
        cluster.start("brief");
        cluster.expect_within(secs(5), "n3 knows the new member", |c| {
            c.up_view("n3").contains("brief")
        });
        cluster.power_off("brief");
        cluster.expect_complete_within(secs(30));
    }
}

/// Crashes n1, waits for a node to suspect it, and crashes that node half a second later. Returns
/// the time from the first suspicion until all survivors report n1 down.
fn detection_after_accuser_crash(seed: u64) -> Duration {
    let mut cluster = SimCluster::of(16, seed);
    cluster.expect_complete_within(secs(10));
    cluster.run_for(secs(5));
    let since = cluster.now();
    cluster.power_off("n1");
    let accuser = |c: &SimCluster| {
        let mut running = c.running().into_iter();
        running.find(|label| c.when(label, "suspect n1", since).is_some())
    };
    assert!(cluster.run_until(secs(60), |c| accuser(c).is_some()), "a node suspects n1");
    let begun = cluster.now();
    let accuser = accuser(&cluster).expect("just seen");
    cluster.run_for(Duration::from_millis(500));
    cluster.power_off(&accuser);
    let known = |c: &SimCluster| {
        c.running().into_iter().all(|label| c.when(&label, "down n1", since).is_some())
    };
    assert!(cluster.run_until(secs(60), known), "all nodes report the crash");
    cluster.now() - begun
}

#[test]
fn crash_of_accuser_does_not_restart_detection() {
    let mut took: Vec<Duration> = few_seeds(8, 40).map(detection_after_accuser_crash).collect();
    took.sort_unstable();
    // Detection usually takes two suspicion timeouts and a probe period: one timeout until another
    // node takes over from the crashed accuser, and the rest for that node's own probes. In about 1
    // run in 40, the takeover is delayed by a third timeout.
    let usual = took[took.len() * 3 / 4];
    assert!(usual < Duration::from_millis(6_700), "{took:?}");
    assert!(took.last() < Some(&Duration::from_millis(8_500)), "{took:?}");
}
