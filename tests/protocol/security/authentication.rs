//! A node with the wrong cookie or cluster name gets no answer, and an advertised address cannot be
//! used for traffic amplification.

use chisme_proto::{ContactResult, Event, Greeting, Rejection, Warning};
use chisme_sim::{Setup, SimCluster, few_seeds, keys, secs};

use crate::fixtures::with_stranger;

fn assert_no_answer(seed: u64, change: impl Fn(&mut Setup)) {
    let mut cluster = with_stranger(seed, change);
    let since = cluster.now();
    let request = cluster.connect("stranger", &["n0", "n1"]);
    cluster.run_for(secs(60));
    cluster.assert_quiet(since, &[]);
    assert!(cluster.up_view("stranger").is_empty());
    let report = cluster.report("stranger", request).expect("an answer");
    let ignored = ContactResult::Ignored(Greeting::Ready);
    assert!(report.iter().all(|contact| contact.result == ignored), "{report:?}");

    let stranger = cluster.address("stranger");
    let answers = cluster.recorded().iter().filter(|d| d.to == stranger).count();
    assert_eq!(answers, 0, "the stranger got an answer");
    let counted = cluster.counters("n0").rejected(Rejection::UnknownKey);
    // Match on the IP address only, because the stranger sends some datagrams from another port.
    let sent = cluster.recorded().iter().filter(|d| d.from.ip() == stranger.ip());
    let to_n0 = sent.filter(|d| d.to == cluster.address("n0")).count() as u64;
    assert!(to_n0 > 0);
    assert_eq!(counted, to_n0, "each datagram of the stranger is counted");
    let reported = cluster.log("n0").events.iter().any(|(_, event)| {
        matches!(event, Event::Warning(Warning::Rejected { from, reason: Rejection::UnknownKey, .. })
            if *from == stranger)
    });
    assert!(reported, "n0 reports the address of the stranger");
    assert!(reported_at_most_every_ten_seconds(&cluster), "n0 reports too often");
}

fn reported_at_most_every_ten_seconds(cluster: &SimCluster) -> bool {
    let times: Vec<_> = cluster
        .log("n0")
        .events
        .iter()
        .filter(|(_, event)| matches!(event, Event::Warning(Warning::Rejected { .. })))
        .map(|(at, _)| *at)
        .collect();
    times.windows(2).all(|pair| pair[1] - pair[0] >= secs(10))
}

#[test]
fn wrong_cookie_gets_no_answer() {
    for seed in few_seeds(2, 10) {
        assert_no_answer(seed, |setup| {
            setup.config.keys = keys(&"0d".repeat(32), "default");
        });
    }
}

#[test]
fn foreign_cluster_name_gets_no_answer() {
    for seed in few_seeds(2, 10) {
        assert_no_answer(seed, |setup| {
            setup.config.keys = keys(&"c0".repeat(32), "other");
        });
    }
}

#[test]
fn two_clusters_share_one_network() {
    for seed in few_seeds(2, 10) {
        let mut cluster = SimCluster::new(seed);
        for i in 0..10 {
            let label = format!("n{i}");
            if i % 2 == 1 {
                cluster.setup(&label).config.keys = keys(&"c0".repeat(32), "odd");
            }
            cluster.start(&label);
        }
        cluster.set_seed_nodes(&["n0", "n1"]);
        cluster.run_for(secs(10));
        for i in 0..10 {
            let seen = cluster.up_view(&format!("n{i}"));
            let own = |label: &String| label[1..].parse::<usize>().expect("a number") % 2 == i % 2;
            assert!(seen.len() == 4 && seen.iter().all(own), "n{i} sees {seen:?}");
        }
    }
}

#[test]
fn advertised_victim_address_gets_no_amplification() {
    for seed in few_seeds(2, 10) {
        let victim = "10.9.9.9:4747".parse().expect("an address");
        let mut cluster = with_stranger(seed, |setup| setup.advertised = Some(vec![victim]));
        cluster.run_for(secs(120));
        let bytes = |to_victim: bool| -> usize {
            let stranger = cluster.address("stranger");
            let counted = |d: &&chisme_sim::Datagram| {
                if to_victim { d.to == victim } else { d.from == stranger }
            };
            cluster.recorded().iter().filter(counted).map(|d| d.bytes.len()).sum()
        };
        assert!(bytes(true) <= bytes(false), "{} for {}", bytes(true), bytes(false));
    }
}
