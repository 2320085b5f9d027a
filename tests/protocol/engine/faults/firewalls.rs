//! Tests the `reject` link setting, which models a firewall that answers datagrams with ICMP errors
//! and resets TCP connections.

use chisme_proto::Counters;
use chisme_sim::{millis, secs};

use super::fixtures::{MAX_LATENCY, cluster_of_two, growth, reached, received};

const REJECT: &str = "link = { from = 'node[0]', to = 'node[1]', is = { reject = true } }";

fn refused(counters: &Counters) -> u64 {
    counters.pings_refused
}

#[test]
fn rejected_datagrams_are_lost_in_one_direction() {
    let mut cluster = cluster_of_two(1);
    let fault = cluster.begin_fault(REJECT);
    cluster.run_for(MAX_LATENCY);
    let before = received(&cluster.counters("n0"));
    assert_eq!(growth(&mut cluster, "n1", secs(10), received), 0);
    assert!(received(&cluster.counters("n0")) > before + 5, "the reverse direction works");
    assert!(cluster.end_fault(fault) > 5, "rejected datagrams count as effects");
    cluster.expect_complete_within(secs(30));
    assert_eq!(reached(&mut cluster, 2), [[1], [0]]);
}

#[test]
fn rejecting_firewall_resets_lifelines_and_refuses_probes() {
    for seed in 0..5 {
        let mut cluster = cluster_of_two(seed);
        cluster.run_for(secs(15));
        cluster.begin_fault(REJECT);
        cluster.run_for(millis(50));
        for label in ["n0", "n1"] {
            assert!(cluster.counters(label).lifelines_ended > 0, "seed {seed}: {label}");
        }
        assert!(refused(&cluster.counters("n0")) > 0, "seed {seed}");
        cluster.run_for(secs(5));
        assert_eq!(refused(&cluster.counters("n1")), 0, "seed {seed}: its probes arrive");
    }
}

#[test]
fn firewall_that_drops_icmp_hides_refusals() {
    let mut cluster = cluster_of_two(2);
    cluster.begin_fault("link = { from = 'all', to = 'all', is = { drop_icmp = true } }");
    cluster.kill("n1");
    assert_eq!(growth(&mut cluster, "n0", secs(10), refused), 0);
}

#[test]
fn firewall_of_a_dead_host_refuses_nothing() {
    let mut cluster = cluster_of_two(3);
    cluster.power_off("n1");
    cluster.begin_fault(REJECT);
    assert_eq!(growth(&mut cluster, "n0", secs(10), refused), 0);
}
