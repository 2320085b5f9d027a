//! Replays of recorded datagrams.

use chisme_proto::Rejection;
use chisme_sim::{Datagram, SimCluster, few_seeds, millis, secs, seeds};

/// The byte range of the receiver's session in the envelope. The session is zero only in a Hello.
const RECEIVER: std::ops::Range<usize> = 14..22;

fn is_hello(datagram: &Datagram) -> bool {
    datagram.bytes[RECEIVER].iter().all(|&byte| byte == 0)
}

/// Runs a cluster through a freeze and a crash, and returns it with all datagrams sent so far.
fn recorded(seed: u64) -> (SimCluster, Vec<Datagram>) {
    let mut cluster = SimCluster::new(seed);
    cluster.record_datagrams();
    (0..6).for_each(|i| cluster.start(&format!("n{i}")));
    cluster.run_for(secs(20));
    cluster.freeze("n4");
    cluster.power_off("n5");
    cluster.run_for(secs(4));
    cluster.thaw("n4");
    cluster.run_for(secs(20));
    cluster.assert_complete();
    let datagrams = cluster.recorded().to_vec();
    (cluster, datagrams)
}

/// Replays the datagrams to `to`, in batches.
fn play(cluster: &mut SimCluster, datagrams: &[Datagram], to: &str) {
    for (i, datagram) in datagrams.iter().enumerate() {
        cluster.inject(datagram.from, to, &datagram.bytes);
        if i % 50 == 0 {
            cluster.run_for(millis(10));
        }
    }
    cluster.run_for(secs(1));
}

#[test]
fn replay_to_same_process_is_rejected() {
    for seed in few_seeds(2, 10) {
        let (mut cluster, mut datagrams) = recorded(seed);
        let n1 = cluster.address("n1");
        datagrams.retain(|datagram| datagram.to == n1 && !is_hello(datagram));
        assert!(datagrams.len() > 50, "{}", datagrams.len());
        let before = cluster.counters("n1").rejected(Rejection::Replayed);
        let since = cluster.now();
        play(&mut cluster, &datagrams, "n1");
        let counted = cluster.counters("n1").rejected(Rejection::Replayed) - before;
        assert_eq!(counted, datagrams.len() as u64, "{:?}", cluster.counters("n1"));
        cluster.run_for(secs(60));
        cluster.assert_quiet(since, &[]);
    }
}

#[test]
fn replay_to_restarted_process_is_rejected() {
    for seed in few_seeds(2, 10) {
        let (mut cluster, mut datagrams) = recorded(seed);
        let n1 = cluster.address("n1");
        datagrams.retain(|datagram| datagram.to == n1 && !is_hello(datagram));
        cluster.restart("n1");
        cluster.run_for(secs(10));
        cluster.assert_complete();
        let before = cluster.counters("n1").rejected(Rejection::NotForUs);
        let since = cluster.now();
        play(&mut cluster, &datagrams, "n1");
        let counted = cluster.counters("n1").rejected(Rejection::NotForUs) - before;
        assert_eq!(counted, datagrams.len() as u64, "{:?}", cluster.counters("n1"));
        cluster.run_for(secs(60));
        cluster.assert_quiet(since, &[]);
    }
}

#[test]
fn replay_to_another_node_is_rejected() {
    for seed in seeds(5) {
        let (mut cluster, mut datagrams) = recorded(seed);
        let n1 = cluster.address("n1");
        datagrams.retain(|datagram| datagram.to == n1 && !is_hello(datagram));
        let since = cluster.now();
        play(&mut cluster, &datagrams, "n2");
        let counted = cluster.counters("n2").rejected(Rejection::NotForUs);
        assert_eq!(counted, datagrams.len() as u64, "{:?}", cluster.counters("n2"));
        cluster.run_for(secs(30));
        cluster.assert_quiet(since, &[]);
    }
}

#[test]
#[ignore = "slow: a long simulation"]
fn replayed_hello_is_answered_without_amplification() {
    for seed in few_seeds(2, 10) {
        let (mut cluster, mut datagrams) = recorded(seed);
        datagrams.retain(is_hello);
        assert!(!datagrams.is_empty());
        let (since, already) = (cluster.now(), cluster.recorded().len());
        for hello in &datagrams {
            for label in ["n0", "n1"] {
                cluster.inject(hello.from, label, &hello.bytes);
                let outsider = "10.200.0.1:999".parse().expect("an address");
                cluster.inject(outsider, label, &hello.bytes);
                cluster.run_for(secs(2));
            }
        }
        cluster.run_for(secs(60));
        cluster.assert_quiet(since, &[]);
        let longest = datagrams.iter().map(|hello| hello.bytes.len()).max().expect("there is one");
        let answers = cluster.astray();
        assert!(answers.len() <= 2 * datagrams.len(), "{} for {}", answers.len(), datagrams.len());
        assert!(answers.iter().all(|answer| answer.bytes.len() <= longest));
        assert!(cluster.recorded().len() > already, "the cluster continued to send");
    }
}

#[test]
fn replay_does_not_revive_a_member() {
    for seed in few_seeds(2, 10) {
        let (mut cluster, datagrams) = recorded(seed);
        let n5 = cluster.address("n5");
        let since = cluster.now();
        for datagram in datagrams.iter().filter(|datagram| datagram.from == n5) {
            for label in ["n0", "n1", "n2", "n3", "n4"] {
                cluster.inject(n5, label, &datagram.bytes);
            }
            cluster.run_for(millis(20));
        }
        cluster.run_for(secs(60));
        assert_eq!(cluster.count("up n5", since), 0);
        cluster.assert_complete();
    }
}
