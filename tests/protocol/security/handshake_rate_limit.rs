//! Hello floods. Nodes rate-limit their answers, and no answer is longer than its Hello.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use chisme_sim::{Datagram, SimCluster, few_seeds, millis, secs, seeds};

/// Returns a cluster along with over 2,000 distinct `Hello` datagrams that were sent to `n0` but
/// never delivered.
fn with_hellos(seed: u64) -> (SimCluster, Vec<Datagram>) {
    let mut cluster = SimCluster::of(4, seed);
    cluster.expect_complete_within(secs(5));
    cluster.setup("asker");
    cluster.isolate("asker");
    cluster.record_datagrams();
    cluster.start("asker");
    for _ in 0..10 {
        cluster.connect("asker", &["n0"; 64]);
        cluster.run_for(secs(4));
    }
    let asker = cluster.address("asker");
    let hellos: Vec<_> =
        cluster.recorded().iter().filter(|datagram| datagram.from == asker).cloned().collect();
    assert!(hellos.len() > 2_000, "{}", hellos.len());
    cluster.power_off("asker");
    cluster.heal();
    (cluster, hellos)
}

/// Sends one Hello per millisecond to `n0`.
fn flood(cluster: &mut SimCluster, hellos: &[Datagram], source: impl Fn(u16) -> SocketAddr) {
    for (hello, i) in hellos.iter().zip(0..) {
        cluster.inject(source(i), "n0", &hello.bytes);
        cluster.run_for(millis(1));
    }
    cluster.run_for(secs(30));
}

/// Returns the `i`th spoofed source address, which belongs to no node.
fn spoofed(i: u16) -> SocketAddr {
    let [high, low] = i.to_be_bytes();
    SocketAddr::from(([10, 99, high, low], 4747))
}

#[test]
#[ignore = "slow: a long simulation"]
fn answers_to_one_source_are_limited() {
    for seed in seeds(5) {
        let (mut cluster, hellos) = with_hellos(seed);
        let since = cluster.now();
        flood(&mut cluster, &hellos, |_| spoofed(0));
        let answers = cluster.astray().len();
        assert!((1..=100).contains(&answers), "{answers} answers to {} Hellos", hellos.len());
        assert!(cluster.counters("n0").answers_limited > 0);
        cluster.assert_quiet(since, &[]);
    }
}

#[test]
#[ignore = "slow: a long simulation"]
fn spoofed_hellos_are_not_amplified() {
    for seed in seeds(5) {
        let (mut cluster, hellos) = with_hellos(seed);
        let since = cluster.now();
        flood(&mut cluster, &hellos, spoofed);
        let longest =
            hellos.iter().map(|hello| hello.bytes.len()).max().expect("a hello was recorded");
        let mut received: BTreeMap<SocketAddr, usize> = BTreeMap::new();
        for answer in cluster.astray() {
            *received.entry(answer.to).or_default() += answer.bytes.len();
        }
        assert!(!received.is_empty());
        let greatest = received.values().max().copied().unwrap_or_default();
        assert!(greatest <= longest, "{greatest} bytes for {longest}");
        cluster.assert_quiet(since, &[]);
        cluster.start("late");
        cluster.expect_complete_within(secs(20));
    }
}

#[test]
#[ignore = "slow: a long simulation"]
fn answers_to_all_sources_are_limited() {
    for seed in seeds(3) {
        let (mut cluster, hellos) = with_hellos(seed);
        let since = cluster.now();
        for (hello, i) in hellos.iter().zip(0..) {
            cluster.inject(spoofed(i), "n0", &hello.bytes);
        }
        cluster.run_for(secs(5));
        assert!(cluster.counters("n0").answers_limited > 0);
        assert!(cluster.astray().len() < hellos.len());
        cluster.assert_quiet(since, &[]);
    }
}

#[test]
fn repeated_hello_is_answered_at_most_once() {
    for seed in seeds(3) {
        let (mut cluster, hellos) = with_hellos(seed);
        for i in 0..1_000 {
            cluster.inject(spoofed(i), "n0", &hellos[0].bytes);
        }
        cluster.run_for(secs(5));
        assert!(cluster.astray().len() <= 1, "{}", cluster.astray().len());
    }
}

#[test]
#[ignore = "slow: a long simulation"]
fn cluster_survives_flood_and_accepts_newcomer() {
    for seed in seeds(3) {
        let (mut cluster, hellos) = with_hellos(seed);
        let since = cluster.now();
        for (hello, i) in hellos.iter().cycle().zip(0..10_000) {
            cluster.inject(spoofed(i), "n0", &hello.bytes);
            cluster.run_for(millis(2));
        }
        cluster.assert_quiet(since, &[]);
        cluster.start("late");
        cluster.expect_complete_within(secs(20));
    }
}

#[test]
fn unverified_newcomer_is_not_amplified() {
    for seed in few_seeds(2, 10) {
        let mut cluster = SimCluster::of(16, seed);
        cluster.expect_complete_within(secs(5));
        cluster.record_datagrams();
        // Drop all traffic to the newcomer so that it can never complete the handshake.
        let others: Vec<String> = (0..16).map(|i| format!("n{i}")).collect();
        let others: Vec<&str> = others.iter().map(String::as_str).collect();
        cluster.setup("deaf");
        cluster.partition_oneway(&others, &["deaf"]);
        cluster.start("deaf");
        cluster.run_for(secs(120));
        let deaf = cluster.address("deaf");
        let bytes = |wanted: &dyn Fn(&Datagram) -> bool| -> usize {
            cluster.recorded().iter().filter(|d| wanted(d)).map(|d| d.bytes.len()).sum()
        };
        let (asked, answered) = (bytes(&|d| d.from == deaf), bytes(&|d| d.to == deaf));
        assert!(asked > 0 && answered <= asked, "{answered} bytes for {asked}");
        assert!((0..16).all(|i| !cluster.up_view(&format!("n{i}")).contains("deaf")));
    }
}
