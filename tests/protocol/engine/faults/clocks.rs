//! Clock faults: drift and steps.

use chisme_sim::{SimCluster, secs};

use super::fixtures::{cluster_of, growth};

/// Restarts a node and returns how far its wall clock is ahead of simulated time, in milliseconds.
/// The clock is read from the new session ID, which contains the process's start time.
fn clock_lead(cluster: &mut SimCluster, label: &str) -> i64 {
    cluster.restart(label);
    clock_lead_at_start(cluster, label)
}

/// Like [`clock_lead`], for a process that has just started.
fn clock_lead_at_start(cluster: &SimCluster, label: &str) -> i64 {
    let shown = i64::try_from(cluster.session(label).unix_millis()).expect("42 bits");
    shown - i64::try_from(cluster.elapsed().as_millis()).expect("not that long")
}

#[test]
fn clock_drift_stops_with_the_fault() {
    for ppm in [-200_000, 100_000] {
        let mut cluster = cluster_of(3, 1);
        let right = clock_lead(&mut cluster, "n1");
        let fault = format!("clock = {{ nodes = 'node[1]', drift_ppm = {ppm} }}");
        let drift = cluster.begin_fault(fault.as_str());
        cluster.run_for(secs(100));
        assert_eq!(clock_lead(&mut cluster, "n1") - right, ppm / 10, "after 100 s of {ppm} ppm");
        assert_eq!(clock_lead(&mut cluster, "n2"), right, "the clock of another node");
        cluster.end_fault(drift);
        cluster.run_for(secs(100));
        assert_eq!(clock_lead(&mut cluster, "n1") - right, ppm / 10, "100 s after the fault ended");
    }
}

#[test]
fn clock_drift_changes_timer_rate() {
    let mut cluster = cluster_of(3, 2);
    let probes = |cluster: &mut SimCluster| growth(cluster, "n1", secs(60), |c| c.probes_sent);
    let drift = cluster.begin_fault("clock = { nodes = 'node[1]', drift_ppm = 1_000_000 }");
    let fast = probes(&mut cluster);
    assert!((118..=122).contains(&fast), "{fast} probes in a minute, twice as fast");
    cluster.end_fault(drift);
    let usual = probes(&mut cluster);
    assert!((58..=62).contains(&usual), "{usual} probes in a minute");
}

#[test]
fn clock_step_outlasts_the_fault() {
    for seconds in [-3_600, 86_400] {
        let mut cluster = cluster_of(3, 3);
        let right = clock_lead(&mut cluster, "n1");
        let fault = format!("clock = {{ nodes = 'node[1]', step_seconds = {seconds} }}");
        let step = cluster.begin_fault(fault.as_str());
        assert_eq!(clock_lead(&mut cluster, "n1") - right, seconds * 1_000);
        cluster.end_fault(step);
        assert_eq!(
            clock_lead(&mut cluster, "n1") - right,
            seconds * 1_000,
            "after the fault ended"
        );
        assert_eq!(clock_lead(&mut cluster, "n2"), right, "the clock of another node");
    }
}

#[test]
fn restart_clock_sets_session_time() {
    for seconds in [-3_600, 60] {
        let mut cluster = cluster_of(3, 4);
        let right = clock_lead(&mut cluster, "n1");
        let fault = format!("restart = {{ nodes = 'node[1]', clock = {seconds} }}");
        cluster.begin_fault(fault.as_str());
        assert_eq!(clock_lead_at_start(&cluster, "n1") - right, seconds * 1_000);
    }
}
