//! DNS faults: failed, stale, partial and flapping answers.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::time::Duration;

use chisme_sim::{SimCluster, millis, secs};

/// Starts n4, which resolves its seeds n0 to n3 about once per second. The seeds are never started,
/// so the addresses that n4 dials depend only on DNS.
fn seeking_node(seed: u64) -> SimCluster {
    let mut cluster = SimCluster::new(seed);
    let seeds = ["n0", "n1", "n2", "n3"];
    cluster.set_seed_nodes(&seeds);
    for label in seeds {
        cluster.setup(label);
    }
    cluster.record_datagrams();
    cluster.setup("n4").config.seeds.alone_max = secs(1);
    cluster.start("n4");
    cluster
}

/// Runs for `time` and returns the addresses that receive a Hello.
fn dialed(cluster: &mut SimCluster, time: Duration) -> BTreeSet<SocketAddr> {
    let before = cluster.recorded().len();
    cluster.run_for(time);
    let sent = cluster.recorded()[before..].iter();
    sent.filter(|datagram| datagram.kind() == "hello").map(|hello| hello.to).collect()
}

fn addresses(cluster: &SimCluster, nodes: &[usize]) -> BTreeSet<SocketAddr> {
    nodes.iter().map(|node| cluster.address(&format!("n{node}"))).collect()
}

/// Enough time for the join attempts from one lookup to time out and for the next lookup to run.
const LOOKUPS: Duration = secs(4);

#[test]
fn failed_dns_lookup_keeps_last_good_answer() {
    for answer in ["empty", "no_such_name", "timeout"] {
        let mut cluster = seeking_node(16);
        let all = addresses(&cluster, &[0, 1, 2, 3]);
        assert_eq!(dialed(&mut cluster, LOOKUPS), all);
        let fault = format!("dns = {{ nodes = 'node[4]', answer = '{answer}' }}");
        let dns = cluster.begin_fault(fault.as_str());
        cluster.run_for(LOOKUPS);
        assert_eq!(dialed(&mut cluster, LOOKUPS), all, "{answer}: the last good answer");
        cluster.restart("n4");
        assert!(
            dialed(&mut cluster, LOOKUPS).is_empty(),
            "{answer}: the new process never had an answer"
        );
        cluster.end_fault(dns);
        assert_eq!(dialed(&mut cluster, LOOKUPS), all, "{answer}: DNS is right again");
    }
}

#[test]
fn stale_dns_keeps_its_initial_addresses() {
    let mut cluster = seeking_node(17);
    let before = addresses(&cluster, &[0, 1, 2, 3]);
    let stale = cluster.begin_fault("dns = { nodes = 'node[4]', answer = 'stale' }");
    cluster.move_to("n1", "10.9.9.9:4747");
    assert_eq!(dialed(&mut cluster, LOOKUPS), before);
    cluster.end_fault(stale);
    cluster.run_for(LOOKUPS);
    let after = addresses(&cluster, &[0, 1, 2, 3]);
    assert_ne!(before, after);
    assert_eq!(dialed(&mut cluster, LOOKUPS), after);
}

#[test]
fn partial_dns_returns_changing_subsets() {
    for few in [1, 2] {
        let mut cluster = seeking_node(18);
        let fault = format!("dns = {{ nodes = 'node[4]', answer = 'partial', addresses = {few} }}");
        cluster.begin_fault(fault.as_str());
        assert_eq!(dialed(&mut cluster, millis(100)).len(), few, "the first look-up");
        let all = addresses(&cluster, &[0, 1, 2, 3]);
        assert_eq!(dialed(&mut cluster, secs(20)), all, "{few} each time");
    }
}

#[test]
fn disjoint_dns_returns_addresses_per_zone() {
    let halves: (&[&str], &[usize]) = (&["a", "b"], &[0, 2]);
    for (zones, its) in [halves, (&["a", "b", "c"], &[1])] {
        let mut cluster = seeking_node(19);
        cluster.zones(zones);
        cluster.begin_fault("dns = { nodes = 'node[4]', answer = 'disjoint' }");
        let its = addresses(&cluster, its);
        assert_eq!(dialed(&mut cluster, secs(10)), its, "n4 in one of {zones:?}");
    }
}

#[test]
fn flapping_dns_alternates_empty_and_correct() {
    let mut cluster = seeking_node(20);
    cluster.begin_fault("dns = { nodes = 'node[4]', answer = 'flapping' }");
    let all = addresses(&cluster, &[0, 1, 2, 3]);
    for turn in 0..4 {
        let expected = if turn % 2 == 0 { BTreeSet::new() } else { all.clone() };
        assert_eq!(dialed(&mut cluster, secs(5)), expected, "turn {turn}");
        // Restart the node so that it has no cached answer to fall back on.
        cluster.restart("n4");
    }
}
