//! Nodes that cannot join. A node with a wrong key gets no answer; any other rejection contains a reason.

use chisme_proto::{
    ClusterName, Command, ContactResult, Cookie, Encryption, Event, KeyRing, Refusal, Rejection,
    StretchedCookie, VersionRange,
};
use chisme_sim::{Cluster, Setup, few_seeds, keys, secs, seeds};

fn with_stranger(seed: u64, change: impl Fn(&mut Setup)) -> Cluster {
    let mut cluster = Cluster::of(3, seed);
    cluster.expect_complete_within(secs(5));
    cluster.record_datagrams();
    change(cluster.setup("stranger"));
    cluster.start("stranger");
    cluster
}

fn assert_no_answer(seed: u64, change: impl Fn(&mut Setup)) {
    let mut cluster = with_stranger(seed, change);
    let since = cluster.now();
    let request = cluster.connect("stranger", &["n0", "n1"]);
    cluster.run_for(secs(60));
    cluster.assert_quiet(since, &[]);
    assert!(cluster.up_view("stranger").is_empty());
    let report = cluster.report("stranger", request).expect("an answer");
    assert!(report.iter().all(|contact| contact.result == ContactResult::NoAnswer), "{report:?}");

    let stranger = cluster.address("stranger");
    let answers = cluster.recorded().iter().filter(|d| d.to == stranger).count();
    assert_eq!(answers, 0, "the stranger got an answer");
    let counted = cluster.counters("n0").rejected(Rejection::UnknownKey);
    // Some leave from another port.
    let sent = cluster.recorded().iter().filter(|d| d.from.ip() == stranger.ip());
    let to_n0 = sent.filter(|d| d.to == cluster.address("n0")).count() as u64;
    assert!(to_n0 > 0);
    assert_eq!(counted, to_n0, "each datagram of the stranger is counted");
    let reported = cluster.log("n0").events.iter().any(|(_, event)| {
        matches!(event, Event::Rejected { from, reason: Rejection::UnknownKey, .. }
            if *from == stranger)
    });
    assert!(reported, "n0 reports the address of the stranger");
    assert!(reported_at_most_every_ten_seconds(&cluster), "n0 reports too often");
}

fn reported_at_most_every_ten_seconds(cluster: &Cluster) -> bool {
    let times: Vec<_> = cluster
        .log("n0")
        .events
        .iter()
        .filter(|(_, event)| matches!(event, Event::Rejected { .. }))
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
        let mut cluster = Cluster::new(seed);
        for i in 0..10 {
            let label = format!("n{i}");
            if i % 2 == 1 {
                cluster.setup(&label).config.keys = keys(&"c0".repeat(32), "odd");
            }
            cluster.start(&label);
        }
        cluster.seed_with(&["n0", "n1"]);
        cluster.run_for(secs(10));
        for i in 0..10 {
            let seen = cluster.up_view(&format!("n{i}"));
            let own = |label: &String| label[1..].parse::<usize>().expect("a number") % 2 == i % 2;
            assert!(seen.len() == 4 && seen.iter().all(own), "n{i} sees {seen:?}");
        }
    }
}

/// Checks that both nodes report the reason of a rejection, and that `connect` returns it.
fn assert_refused(seed: u64, change: impl Fn(&mut Setup), is_reason: impl Fn(&Refusal) -> bool) {
    let mut cluster = with_stranger(seed, change);
    let since = cluster.now();
    let request = cluster.connect("stranger", &["n0"]);
    cluster.run_for(secs(30));
    cluster.assert_quiet(since, &[]);
    assert!(cluster.up_view("stranger").is_empty());
    let report = cluster.report("stranger", request).expect("an answer");
    let ContactResult::Refused(reason) = &report[0].result else {
        cluster.fail(&format!("not refused: {report:?}"))
    };
    assert!(is_reason(reason), "{reason}");
    for label in ["stranger", "n0"] {
        let events = &cluster.log(label).events;
        let reported = events
            .iter()
            .any(|(_, event)| matches!(event, Event::Refused { reason, .. } if is_reason(reason)));
        assert!(reported, "seed {seed}: {label} does not report the reason: {events:?}");
    }
    assert!(cluster.counters("n0").refusals > 0);
}

#[test]
fn incompatible_protocol_is_rejected_with_reason() {
    for seed in few_seeds(4, 20) {
        assert_refused(
            seed,
            |setup| setup.config.versions = VersionRange { min: 2, max: 3 },
            |reason| match reason {
                Refusal::Version { theirs, ours, .. } => theirs.common(*ours).is_none(),
                _ => false,
            },
        );
    }
}

#[test]
fn overlapping_protocol_ranges_are_accepted() {
    for seed in few_seeds(2, 10) {
        let mut cluster =
            with_stranger(seed, |setup| setup.config.versions = VersionRange { min: 1, max: 3 });
        cluster.expect_complete_within(secs(5));
    }
}

#[test]
fn long_name_is_rejected_among_short_names() {
    for seed in few_seeds(4, 20) {
        assert_refused(
            seed,
            |setup| setup.name = "stranger@host.example.com".parse().expect("a name"),
            |reason| matches!(reason, Refusal::NameKind { .. }),
        );
    }
}

#[test]
fn short_name_is_rejected_among_long_names() {
    for seed in few_seeds(2, 10) {
        let mut cluster = Cluster::new(seed);
        for label in ["n0@a.example", "n1@b.example"] {
            cluster.setup(label);
        }
        cluster.seed_with(&["n0@a.example"]);
        cluster.start("n0@a.example");
        cluster.start("n1@b.example");
        cluster.expect_complete_within(secs(5));
        cluster.start("short");
        let request = cluster.connect("short", &["n1@b.example"]);
        cluster.run_for(secs(10));
        let report = cluster.report("short", request).expect("an answer");
        let refused = matches!(report[0].result, ContactResult::Refused(Refusal::NameKind { .. }));
        assert!(refused, "{report:?}");
        assert!(cluster.up_view("short").is_empty());
    }
}

#[test]
fn node_learns_that_nobody_reaches_its_advertised_address() {
    for seed in few_seeds(2, 10) {
        let nowhere = "10.9.9.9:4747".parse().expect("an address");
        let mut cluster = with_stranger(seed, |setup| setup.advertised = Some(vec![nowhere]));
        let since = cluster.now();
        cluster.expect_complete_within(secs(5));
        cluster.run_for(secs(30));
        cluster.assert_complete();
        let events = cluster.events_of("stranger");
        let warnings = events.iter().filter(|(_, event)| matches!(event, Event::Unreached { .. }));
        assert_eq!(warnings.count(), 1, "seed {seed}");
        assert_eq!(cluster.count_kind("down", since), 0, "seed {seed}");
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

/// The members change to a new cookie in turn. Then each reads a configuration without the old cookie.
#[test]
fn cookie_change_loses_no_member() {
    for seed in seeds(5) {
        let mut cluster = Cluster::of(5, seed);
        cluster.expect_complete_within(secs(5));
        let since = cluster.now();
        let cluster_name = ClusterName::default();
        let stretch = |digits: &str| {
            StretchedCookie::stretch(&Cookie::new(&digits.repeat(32)).expect("a cookie"))
        };
        let (old, new) = (stretch("c0"), stretch("e3"));
        for label in cluster.running() {
            let keys = KeyRing::new(&old, &cluster_name).accepting(&new);
            cluster.command(&label, Command::SetKeys(keys));
        }
        for label in cluster.running() {
            for _ in 0..2 {
                let keys = KeyRing::new(&new, &cluster_name);
                cluster.command(&label, Command::SetKeys(keys));
                cluster.run_for(secs(15));
            }
        }
        cluster.assert_complete();
        cluster.assert_quiet(since, &[]);
        assert_eq!(cluster.status("n0").keys.len(), 2, "the old key is not revoked");
    }
}

/// The members change one after the other: first they encrypt, then they require it, and then they go back.
#[test]
fn change_of_encryption_loses_no_member() {
    for seed in seeds(5) {
        let mut cluster = Cluster::of(5, seed);
        cluster.expect_complete_within(secs(5));
        let since = cluster.now();
        for encryption in [Encryption::On, Encryption::Required, Encryption::On, Encryption::Off] {
            for label in cluster.running() {
                cluster.command(&label, Command::Encrypt(encryption));
                cluster.run_for(secs(5));
            }
        }
        cluster.assert_complete();
        cluster.assert_quiet(since, &[]);
    }
}
