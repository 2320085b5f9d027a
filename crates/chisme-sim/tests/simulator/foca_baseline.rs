//! The baseline detector is unmodified foca. It runs on the same network with the same faults, for
//! comparison.

use std::collections::BTreeMap;

use chisme_sim::outcome::{Outcome, Verdict};
use chisme_sim::scenario::{DetectorMode, Scenario};
use chisme_sim::{Live, Sweep, secs, worst};

const SIDE_BY_SIDE: &str = r#"
why = "One crash, seen by both detectors."
expected = "Both see it."
source = "none"
liveness = "120s"
quiet = "0s"
detector = "baseline"

[nodes]
count = 32
formed_within = "240s"

[[fault]]
at = "1s"
crash = "node[9]"

[expect]
false_downs = 0

[grid]
detector = ["chisme", "baseline"]
"#;

/// Returns the outcomes of chisme and of the baseline.
fn both(text: &str) -> [Outcome; 2] {
    let scenario = Scenario::parse("both", text).unwrap_or_else(|error| panic!("{error}"));
    let results = Sweep::new([1]).run(&scenario, |_| ());
    let outcomes: Vec<Outcome> = results.into_iter().flat_map(|results| results.runs).collect();
    outcomes.try_into().expect("one seed for each detector")
}

#[test]
fn both_detectors_notice_a_crash() {
    let [ours, theirs] = both(SIDE_BY_SIDE);
    assert_eq!((ours.detector, theirs.detector), (DetectorMode::Chisme, DetectorMode::Baseline));
    for outcome in [&ours, &theirs] {
        assert_eq!(outcome.verdict, Verdict::Passed, "{:?}", outcome.detector);
        assert!(outcome.figures.formed.is_some());
        assert_eq!(outcome.figures.detections.len(), 31, "{:?}", outcome.detector);
    }
    assert!(theirs.figures.sent.contains_key("ack") && !theirs.figures.sent.contains_key("hello"));
    // With foca's `Config::new_lan`, a suspicion lasts 4 probe periods times the logarithm of the
    // cluster size.
    let first = theirs.figures.first_detections[0];
    assert!((5.0..20.0).contains(&first), "{first}");
    // For foca, the first failed probe counts as the first suspicion. It should occur within a few
    // probe periods.
    let suspected = theirs.figures.first_suspicions[0];
    assert!((1.0..5.0).contains(&suspected) && suspected + 4.0 < first, "{suspected}");
}

#[test]
fn baseline_run_is_deterministic() {
    let hashes = || both(SIDE_BY_SIDE).map(|outcome| outcome.hash);
    let [ours, theirs] = hashes();
    assert_eq!([ours, theirs], hashes());
    assert_ne!(ours, theirs);
}

#[test]
fn both_detectors_get_the_same_network() {
    let lossy = SIDE_BY_SIDE
        .replace("count = 32", "count = 6")
        .replace("[[fault]]", "[network]\nloss = 0.2\n\n[[fault]]");
    let scenario = Scenario::parse("lossy", &lossy.replace("node[9]", "node[5]"))
        .unwrap_or_else(|error| panic!("{error}"));
    // Collect each link's datagram latencies in nanoseconds, in send order. `None` marks a lost
    // datagram.
    let [ours, theirs] = [0, 1].map(|point: usize| {
        let scenario = scenario.at(&scenario.points()[point]).expect("a point of its own grid");
        let mut live = Live::new(&scenario, 1).expect("valid");
        let mut links: BTreeMap<(u32, u32), Vec<Option<i64>>> = BTreeMap::new();
        for flight in live.advance_to(secs(30)).flights {
            let took = flight.arrived.map(|at| ((at - flight.sent) * 1e9).round() as i64);
            links.entry((flight.from, flight.to)).or_default().push(took);
        }
        links
    });
    let (mut arrived, mut lost) = (0, 0);
    for (link, ours) in &ours {
        let theirs = theirs.get(link).map_or(&[][..], Vec::as_slice);
        for (one, other) in ours.iter().zip(theirs) {
            match (one, other) {
                // Allow for rounding errors, because the timestamps are floating-point seconds.
                (Some(one), Some(other)) => {
                    assert!(one.abs_diff(*other) <= 10, "{link:?}: {one} and {other}");
                    arrived += 1;
                }
                (None, None) => lost += 1,
                _ => panic!("{link:?}: {one:?} and {other:?}"),
            }
        }
    }
    assert!(arrived > 200 && lost > 50, "{arrived}, {lost}");
}

#[test]
fn missed_baseline_expectation_is_not_a_failure() {
    // The baseline converges slowly because foca treats Down as final: when the isolated node
    // returns, every member that it declared down must take a new identity.
    let cut = SIDE_BY_SIDE
        .replace("crash = \"node[9]\"", "for = \"30s\"\ncut = { off = \"node[9]\" }")
        .replace("false_downs = 0", "false_downs = 0\nconverged_within = \"5s\"");
    let scenario = Scenario::parse("cut", &cut).unwrap_or_else(|error| panic!("{error}"));
    let results = Sweep::new([1]).run(&scenario, |_| ());
    let [ours, theirs] = [0, 1].map(|point: usize| &results[point].runs[0]);
    assert!(ours.figures.converged < Some(5.0) && theirs.figures.converged > Some(10.0));
    assert!(matches!(theirs.verdict, Verdict::Unexpected(_)), "{:?}", theirs.verdict);
    assert!(!theirs.is_failure());
    assert_eq!(worst(&results), ours.verdict);
}
