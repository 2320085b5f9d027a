//! A joining node is told if its protocol version or advertised address is unusable.

use chisme_proto::{ContactResult, Event, Refusal, Warning, variants};
use chisme_sim::{Setup, SimCluster, few_seeds, secs};

use crate::fixtures::with_stranger;

/// Checks that both nodes report why the join was rejected, and that `connect` returns the reason.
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
            .any(|(_, event)| matches!(event, Event::Warning(Warning::Refused { reason, .. }) if is_reason(reason)));
        assert!(reported, "seed {seed}: {label} does not report the reason: {events:?}");
    }
    assert!(cluster.counters("n0").refusals > 0);
}

#[test]
fn incompatible_protocol_is_rejected_with_reason() {
    for seed in few_seeds(4, 20) {
        assert_refused(
            seed,
            |setup| setup.config.versions = variants::version_range(3, 4),
            |reason| match reason {
                Refusal::Version { theirs, ours, .. } => theirs.min != ours.min,
                _ => false,
            },
        );
    }
}

#[test]
fn overlapping_protocol_ranges_are_accepted() {
    for seed in few_seeds(2, 10) {
        let mut cluster =
            with_stranger(seed, |setup| setup.config.versions = variants::version_range(2, 4));
        cluster.expect_complete_within(secs(5));
    }
}

#[test]
fn short_long_and_address_names_share_a_cluster() {
    let mut cluster = SimCluster::new(1);
    cluster.setup("n0@a.example");
    cluster.set_seed_nodes(&["n0@a.example"]);
    for name in ["n0@a.example", "n1@short", "n2@fd00::7", "n3@10.0.0.7"] {
        cluster.start(name);
    }
    cluster.expect_complete_within(secs(5));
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
        let warnings = events
            .iter()
            .filter(|(_, event)| matches!(event, Event::Warning(Warning::Unreached { .. })));
        assert_eq!(warnings.count(), 1, "seed {seed}");
        assert_eq!(cluster.count_kind("down", since), 0, "seed {seed}");
    }
}
