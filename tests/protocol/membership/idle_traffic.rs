//! An idle cluster emits no events and sends little traffic.

use std::time::Duration;

use chisme_proto::Counters;
use chisme_sim::{SimCluster, millis, secs, seeds};

/// Length of the IPv4 and UDP headers, in bytes.
const HEADERS: u64 = 28;

pub(super) fn sent(counters: &Counters) -> u64 {
    counters.bytes_sent + HEADERS * counters.datagrams_sent
}

/// Runs an idle cluster and returns the mean traffic per node in bytes per second, including IP and
/// UDP headers.
fn idle_bytes_per_second(nodes: usize, seed: u64, time: Duration) -> u64 {
    let mut cluster = SimCluster::of(nodes, seed);
    cluster.expect_complete_within(secs(180));
    cluster.run_for(secs(60));
    let labels = cluster.running();
    let total = |cluster: &SimCluster| -> u64 {
        labels.iter().map(|label| sent(&cluster.counters(label))).sum()
    };
    let (since, before) = (cluster.now(), total(&cluster));
    cluster.run_for(time);
    cluster.assert_complete();
    cluster.assert_quiet(since, &[]);
    for label in &labels {
        let counters = cluster.counters(label);
        assert_eq!(counters.rejections().map(|(_, n)| n).sum::<u64>(), 0, "{label}: {counters:?}");
        assert_eq!((counters.swim_errors, counters.outputs_dropped, counters.freezes), (0, 0, 0));
    }
    (total(&cluster) - before) / nodes as u64 / time.as_secs()
}

#[test]
#[ignore = "slow: a long simulation"]
fn idle_cluster_reports_nothing_for_ten_minutes() {
    for seed in seeds(3) {
        idle_bytes_per_second(32, seed, secs(600));
    }
}

#[test]
#[ignore = "slow: a long simulation"]
fn refuted_suspicions_cost_few_datagrams() {
    for seed in seeds(3) {
        let mut cluster = SimCluster::of(64, seed);
        cluster.expect_complete_within(secs(20));
        cluster.run_for(secs(60));
        let sent = |cluster: &SimCluster| -> u64 {
            let all = cluster.running();
            all.iter().map(|label| cluster.counters(label).datagrams_sent).sum()
        };
        let (since, before) = (cluster.now(), sent(&cluster));
        for group in [0..6, 6..12, 12..18, 18..24] {
            group.clone().for_each(|n| cluster.freeze(&format!("n{n}")));
            cluster.run_for(millis(2_500));
            group.for_each(|n| cluster.thaw(&format!("n{n}")));
        }
        let rate = (sent(&cluster) - before) as f64 / 64.0 / 10.0;
        // Allow about six times the idle rate, as `suspected-load.toml` does.
        assert!(rate <= 13.0, "{rate} datagrams a second and node");
        assert_eq!(cluster.count_kind("down", since), 0);
    }
}

#[test]
#[ignore = "slow: a long simulation"]
fn idle_traffic_within_300_bytes_per_second() {
    for seed in seeds(1) {
        let rate = idle_bytes_per_second(128, seed, secs(600));
        assert!(rate <= 300, "{rate} bytes of IP a second and node");
    }
}

#[test]
#[ignore = "slow: a long simulation"]
fn crash_among_128_nodes_costs_at_most_1000_datagrams() {
    let mut cluster = SimCluster::builder().nodes(128).rng_seed(1).acquainted();
    cluster.run_for(secs(10));
    let start = cluster.datagrams_sent();
    cluster.run_for(secs(4));
    let at_crash = cluster.datagrams_sent();
    cluster.kill("n5");
    cluster.run_for(secs(4));
    cluster.assert_complete();
    let extra = (cluster.datagrams_sent() - at_crash) - (at_crash - start);
    assert!(extra <= 1_000, "{extra} datagrams more than at rest");
}
