//! Third-party suspicions: if the accuser crashes, another node takes over the verification, so
//! detection does not start from scratch.

use std::time::Duration;

use chisme_sim::{Simulation, few_seeds, secs};

/// Crashes n1, then crashes its first accuser half a second into the suspicion. Returns the time
/// from that suspicion until all survivors report n1 down.
fn detection(seed: u64) -> Duration {
    let mut cluster = Simulation::of(16, seed);
    cluster.expect_complete_within(secs(10));
    cluster.run_for(secs(5));
    let since = cluster.now();
    cluster.crash("n1");
    let accuser = |c: &Simulation| {
        let mut running = c.running().into_iter();
        running.find(|label| c.when(label, "suspect n1", since).is_some())
    };
    assert!(cluster.run_until(secs(60), |c| accuser(c).is_some()), "a node suspects n1");
    let begun = cluster.now();
    let accuser = accuser(&cluster).expect("just seen");
    cluster.run_for(Duration::from_millis(500));
    cluster.crash(&accuser);
    let known = |c: &Simulation| {
        c.running().into_iter().all(|label| c.when(&label, "down n1", since).is_some())
    };
    assert!(cluster.run_until(secs(60), known), "all nodes report the crash");
    cluster.now() - begun
}

#[test]
fn crash_of_accuser_does_not_restart_detection() {
    let mut took: Vec<Duration> = few_seeds(8, 40).map(detection).collect();
    took.sort_unstable();
    // Another node takes over after one suspicion timeout, then probes for one probe period plus a
    // second timeout. In about 1 of 40 runs, no node takes over at first, which adds a third
    // timeout.
    let usual = took[took.len() * 3 / 4];
    assert!(usual < Duration::from_millis(6_700), "{took:?}");
    assert!(took.last() < Some(&Duration::from_millis(8_500)), "{took:?}");
}
