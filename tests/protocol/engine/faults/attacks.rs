//! Attackers without the cookie.

use std::net::IpAddr;

use chisme_proto::{Counters, Rejection};
use chisme_sim::{SimCluster, keys, secs};

use super::fixtures::{MAX_LATENCY, cluster_of, received, rejected, replayed};

/// Attacks n1 for ten seconds and returns its counters from before and after the attack. Checks
/// that n1 rejects all of the attacker's datagrams without replying, and that no view changes.
fn attacked(kind: &str, rate: u32, seed: u64) -> (Counters, Counters) {
    let mut cluster = SimCluster::new(seed);
    cluster.record_datagrams();
    (0..5).for_each(|n| cluster.start(&format!("n{n}")));
    cluster.expect_complete_within(secs(30));
    cluster.run_for(secs(10));
    let (before, since) = (cluster.counters("n1"), cluster.now());
    let fault =
        format!("for = '10s'\nattack = {{ nodes = 'node[1]', kind = '{kind}', rate = {rate} }}");
    let attack = cluster.begin_fault(fault.as_str());
    cluster.run_for(secs(10));
    let shots = cluster.end_fault(attack);
    assert_eq!(shots, u64::from(rate) * 10, "{kind}");
    cluster.run_for(MAX_LATENCY);
    let after = cluster.counters("n1");
    assert_eq!(rejected(&after) - rejected(&before), shots, "{kind}: {after:?}");
    for label in ["n0", "n2", "n3", "n4"] {
        assert_eq!(rejected(&cluster.counters(label)), 0, "{kind}: {label} is not attacked");
    }
    cluster.assert_quiet(since, &[]);
    assert!(cluster.astray().is_empty(), "{kind} is answered: {:?}", cluster.astray());
    (before, after)
}

#[test]
fn tampered_and_replayed_datagrams_are_rejected() {
    for seed in 0..3 {
        let (_, tampered) = attacked("tamper", 40, seed);
        assert!(tampered.rejected(Rejection::BadTag) > 200, "{tampered:?}");
        assert_eq!(replayed(&tampered), 0, "each has a flipped bit: {tampered:?}");
        let (_, recorded) = attacked("replay", 40, seed);
        assert!(replayed(&recorded) > 200, "{recorded:?}");
        assert_eq!(recorded.rejected(Rejection::BadTag), 0, "replays are unchanged: {recorded:?}");
    }
}

#[test]
fn flood_sends_random_bytes_of_all_lengths() {
    for seed in 0..3 {
        let (before, flooded) = attacked("flood", 100, seed);
        let bytes = flooded.bytes_received - before.bytes_received;
        assert!(bytes > 1_000 * 500, "{bytes} bytes in 1,000 datagrams");
        for reason in [Rejection::TooLarge, Rejection::UnknownKey, Rejection::Malformed] {
            assert!(flooded.rejected(reason) > 0, "{reason}: {flooded:?}");
        }
    }
}

#[test]
fn forged_icmp_errors_change_no_view() {
    let mut cluster = cluster_of(5, 27);
    // Add packet loss to force retransmissions. A node only acts on ICMP errors for retransmitted
    // pings.
    cluster.loss(0.2);
    let since = cluster.now();
    let attack = "for = '10s'\nattack = { nodes = 'node[1]', kind = 'unreachable', rate = 20 }";
    let attack = cluster.begin_fault(attack);
    cluster.run_for(secs(11));
    let counters = cluster.counters("n1");
    assert_eq!(cluster.end_fault(attack), 200);
    assert!(counters.pings_refused > 80, "{counters:?}");
    cluster.assert_quiet(since, &[]);
}

/// Returns whether a node with the given cookie and cluster name recognizes the attacker's key.
fn attacker_has_key_of(kind: &str, cookie: &str, cluster_name: &str) -> bool {
    let mut cluster = SimCluster::new(22);
    cluster.setup("n0").config.keys = keys(&cookie.repeat(32), cluster_name);
    cluster.start("n0");
    let attack = format!("attack = {{ nodes = 'node[0]', kind = '{kind}', rate = 10 }}");
    cluster.begin_fault(attack.as_str());
    cluster.run_for(secs(2));
    let counters = cluster.counters("n0");
    assert!(received(&counters) >= 20, "{kind}: {counters:?}");
    counters.rejected(Rejection::UnknownKey) == 0
}

#[test]
fn wrong_key_and_foreign_cluster_are_rejected() {
    for kind in ["wrong_key", "foreign_cluster"] {
        let (_, met) = attacked(kind, 20, 22);
        assert_eq!(met.rejected(Rejection::UnknownKey), 200, "{kind}: {met:?}");
    }
    let targets = [("c0", "default"), ("ee", "default"), ("c0", "other")];
    let accepted_by = |kind| targets.map(|(cookie, name)| attacker_has_key_of(kind, cookie, name));
    assert_eq!(accepted_by("wrong_key"), [false, true, false]);
    assert_eq!(accepted_by("foreign_cluster"), [false, false, true]);
}

#[test]
fn reflected_hello_is_answered_once_without_amplification() {
    let victim: IpAddr = [203, 0, 113, 9].into();
    let mut cluster = SimCluster::new(23);
    cluster.record_datagrams();
    cluster.start("n0");
    cluster.start("n1");
    // Partition n1 so that the attacker can record Hellos that n0 has never seen.
    cluster.partition(&["n1"]);
    cluster.run_for(secs(5));
    let attack = "for = '5s'\nattack = { nodes = 'node[0]', kind = 'reflect', rate = 20 }";
    let attack = cluster.begin_fault(attack);
    cluster.run_for(secs(6));
    assert_eq!(cluster.end_fault(attack), 100);
    let (answers, counters) = (cluster.astray(), cluster.counters("n0"));
    assert!(answers.iter().all(|answer| answer.to.ip() == victim), "{answers:?}");
    assert!(!answers.is_empty());
    assert_eq!(replayed(&counters), 100 - answers.len() as u64, "once each: {counters:?}");
    let answered: usize = answers.iter().map(|answer| answer.bytes.len()).sum();
    let hello = counters.bytes_received / counters.datagrams_received;
    assert!(answered * 2 < answers.len() * hello as usize, "{answered} bytes for {hello} each");
}
