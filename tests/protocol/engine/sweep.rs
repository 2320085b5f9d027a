//! Sweeps run each grid point with each seed. The number of threads does not change the results.

use std::num::NonZero;
use std::sync::atomic::Ordering;

use chisme_sim::outcome::Verdict;
use chisme_sim::scenario::Scenario;
use chisme_sim::{Results, Sweep, judge_targets, no_longer_missed, worst};

const CRASH: &str = r#"
why = "A crash is noticed."
expected = "By everybody."
source = "none"
liveness = "30s"
quiet = "0s"

[nodes]
count = 4

[[fault]]
at = "1s"
power_off = "node[1]"

[expect]
downs = 0

[grid]
"nodes.count" = [4, 6]
"#;

fn scenario(text: &str) -> Scenario {
    Scenario::parse("crash", text).unwrap_or_else(|error| panic!("{error}"))
}

fn sweep(text: &str, jobs: usize) -> Vec<Results> {
    let mut sweep = Sweep::new(3..6);
    sweep.jobs = NonZero::new(jobs).expect("not zero");
    sweep.run(&scenario(text), |_| ())
}

#[test]
fn results_are_equal_for_any_thread_count() {
    let hashes = |results: Vec<Results>| {
        let runs = results.into_iter().flat_map(|results| results.runs);
        runs.map(|run| (run.point["nodes.count"].as_integer(), run.seed, run.hash))
            .collect::<Vec<_>>()
    };
    let (alone, together) = (hashes(sweep(CRASH, 1)), hashes(sweep(CRASH, 3)));
    assert_eq!(alone, together);
    let order: Vec<(Option<i64>, u64)> = alone.iter().map(|run| (run.0, run.1)).collect();
    let wanted: Vec<(Option<i64>, u64)> =
        [4, 6].into_iter().flat_map(|nodes| (3..6).map(move |seed| (Some(nodes), seed))).collect();
    assert_eq!(order, wanted);
}

#[test]
fn summary_pools_runs_of_a_point() {
    let results = sweep(CRASH, 2);
    let summary = results[1].summary();
    assert_eq!((summary.runs, summary.failed), (3, 3), "no Down was expected");
    assert_eq!((summary.downs, summary.false_downs), (15, 0));
    assert_eq!((summary.detection.count, summary.first_detection.count), (15, 3));
    assert_eq!(summary.first_suspicion.count, 3);
    let (first, all) = (summary.first_detection, summary.detection);
    assert!(summary.first_suspicion.max < first.max && first.p50 <= all.p50 && all.p50 <= all.p99);
    assert!(summary.converged.is_some_and(|converged| converged > 1.0));
    let Verdict::Unexpected(cause) = worst(&results) else { panic!("{:?}", worst(&results)) };
    assert!(cause.contains("downs is 3, expected at most 0"), "{cause}");
}

#[test]
fn known_miss_passes_and_reports_when_met() {
    let known = format!("known_misses = ['downs']\n{CRASH}");
    let results = sweep(&known, 2);
    assert_eq!(worst(&results), Verdict::Passed);
    assert!(no_longer_missed(&scenario(&known), &results).is_empty());
    let met = known.replace("downs = 0", "downs = 5");
    assert_eq!(no_longer_missed(&scenario(&met), &sweep(&met, 2)), ["downs"]);
}

#[test]
fn stopped_sweep_returns_finished_runs() {
    let mut sweep = Sweep::new(0..100);
    sweep.jobs = NonZero::<usize>::MIN;
    let (stop, mut reported) = (sweep.stop.clone(), Vec::new());
    let progress = |progress: chisme_sim::Progress<'_>| {
        reported.push((progress.done, progress.total, progress.failed));
        if progress.done == 3 {
            stop.store(true, Ordering::Relaxed);
        }
    };
    let results = sweep.run(&scenario(CRASH), progress);
    assert_eq!(reported, [(1, 200, 1), (2, 200, 2), (3, 200, 3)]);
    assert_eq!(results[0].runs.len() + results[1].runs.len(), 3);
}

#[test]
fn targets_are_judged_over_all_seeds() {
    let target = "[[target]]\nat = { 'nodes.count' = 6 }\nexpect = { downs = 15, detection = { p50 = '1ms' } }\n";
    let text = format!("seeds = '3..5'\n{CRASH}\n{target}");
    let judged = judge_targets(&scenario(&text), &sweep(&text, 2));
    let [judged] = judged.as_slice() else { panic!("expected one target: {judged:?}") };
    assert_eq!((judged.runs, judged.point["nodes.count"].as_integer()), (3, Some(6)));
    let met: Vec<(&str, bool)> =
        judged.expectations.iter().map(|line| (line.what.as_str(), line.met)).collect();
    assert_eq!(met, [("detection.p50", false), ("downs", true)]);
    let Verdict::Unexpected(cause) = judged.verdict() else { panic!("one expectation is not met") };
    assert!(cause.contains("nodes.count=6, 3 runs: detection.p50 is "), "{cause}");

    let fewer = text.replace("3..5", "3..6");
    assert!(judge_targets(&scenario(&fewer), &sweep(&fewer, 2)).is_empty(), "3 of 4 seeds");
    let fixed = [("nodes.count".to_owned(), toml::Value::Integer(4))].into();
    let four = scenario(&text).with(&fixed).expect("a possible value");
    let results = Sweep::new(3..6).run(&four, |_| ());
    assert!(judge_targets(&four, &results).is_empty(), "the target applies to six nodes");
    let nothing = format!("{CRASH}\n[[target]]\nexpect = {{}}\n");
    let error =
        Scenario::parse("crash", &nothing).expect_err("the target expects nothing").to_string();
    assert!(error.contains("target.0: expects nothing"), "{error}");
    let error =
        Scenario::parse("crash", &text.replace("= 6 }", "= 7 }")).expect_err("no such grid point");
    assert!(error.to_string().contains("nodes.count = 7"), "{error}");
}

#[test]
fn known_miss_of_a_target_excuses_only_its_own_key() {
    let file = |known: &str| {
        let target = "[[target]]\nexpect = { downs = 0, detection = { p50 = '1ms' } }";
        format!("seeds = '3..5'\n{CRASH}\n{target}\nknown_misses = [{known}]\n")
    };
    let results = sweep(&file(""), 2);

    let verdict = judge_targets(&scenario(&file("'downs'")), &results)[0].verdict();
    let cause = verdict.cause().expect("the detection time is missed");
    assert!(cause.contains("detection.p50") && !cause.contains("downs"), "{cause}");

    let both = scenario(&file("'downs', 'detection.p50'"));
    assert_eq!(judge_targets(&both, &results)[0].verdict(), Verdict::Passed);

    let error = Scenario::parse("crash", &file("'flaps'")).expect_err("flaps have no limit");
    assert!(error.to_string().contains("target.0.known_misses"), "{error}");
}

#[test]
fn rates_count_only_running_nodes() {
    let scenario_text = CRASH.replace("count = 4", "count = 8").replace("[4, 6]", "[8]");
    let scenario_text = scenario_text.replace("quiet = \"0s\"", "quiet = \"20s\"");
    // Make only non-seed nodes leave. Members would keep dialling a departed seed, which would
    // inflate the measured traffic.
    let scenario_text = scenario_text.replace(
        "power_off = \"node[1]\"",
        "terminate = { nodes = \"node[4..8]\", every = \"500ms\" }",
    );
    for results in sweep(&scenario_text, 2) {
        for run in results.runs {
            let rate = run.figures.datagrams_at_rest.expect("the cluster became quiet");
            assert!((1.8..2.4).contains(&rate), "a Ping and an Ack a second, not {rate}");
        }
    }
}
