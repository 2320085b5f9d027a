//! Runs the shipped scenarios that take at most a few seconds. For some runs, also checks that the
//! trace hash matches that of a release build.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::num::NonZero;
use std::path::PathBuf;
use std::sync::OnceLock;

use chisme_sim::outcome::Verdict;
use chisme_sim::scenario::Scenario;
use chisme_sim::{Results, Sweep, dissect, judge_targets};

use super::scenario_reference::quoted;

const GUARANTEES: &str = include_str!("../../../crates/chisme-book/src/reference/guarantees.md");

/// Scenarios that take minutes of CPU time, because they have many nodes, a large grid or long
/// faults. `.ci/nightly` runs them.
const LARGE: [&str; 14] = [
    "bootstrap",
    "down-after",
    "down-after-freeze",
    "down-after-loss",
    "down-after-pause",
    "faulty-1000",
    "lifeguard-interval",
    "one-way-loss-400",
    "pagerduty-2013",
    "rest-load",
    "slack-2021",
    "slow-thousand",
    "slow-thousand-services",
    "starved-readers",
];

/// Grid points with more nodes than this are skipped, because they take minutes.
const MOST_NODES: i64 = 400;

/// Only `.ci/nightly` checks the targets of scenarios with more nodes than this.
const MANY: usize = 40;

/// Expected trace hashes, from a release build. They should change only if the protocol or a
/// scenario's random choices change. In that case, paste in the hashes that the test prints.
const HASHES: [(&str, u64, u64); 6] = [
    ("auth-hostile", 1, 0xb9d0_1adf_34f9_5076),
    ("clock-step-back", 2, 0x02fd_bbe4_f2ee_7fa2),
    ("dns-faults", 1, 0x0b0c_1497_13d9_4951),
    ("replay-after-restart", 1, 0x1a35_ce71_5ac3_943f),
    ("split-half-heal", 2, 0xa765_217e_dc46_a5f0),
    ("swizzle-clog", 1, 0x6fb5_5cb3_9b01_4c40),
];

/// Returns the paths of the scenario files in the subdirectories of `simulations`, keyed by
/// scenario name.
fn files() -> BTreeMap<String, PathBuf> {
    let root = concat!(env!("CARGO_MANIFEST_DIR"), "/../../simulations");
    let mut files = BTreeMap::new();
    for folder in fs::read_dir(root).expect("the folder is there") {
        let folder = folder.expect("the entry is readable").path();
        if !folder.is_dir() {
            continue;
        }
        for file in fs::read_dir(folder).expect("the folder can be listed") {
            let file = file.expect("the entry is readable").path();
            if file.extension().is_some_and(|extension| extension == "toml") {
                let name =
                    file.file_stem().expect("the file has a name").to_string_lossy().into_owned();
                assert_eq!(files.insert(name, file), None, "two scenarios have the same name");
            }
        }
    }
    files
}

fn shipped(name: &str) -> Scenario {
    let text = fs::read_to_string(&files()[name]).unwrap_or_else(|error| panic!("{name}: {error}"));
    Scenario::parse(name, &text).unwrap_or_else(|error| panic!("{name}: {error}"))
}

fn names() -> Vec<String> {
    files().into_keys().collect()
}

fn run(scenario: &Scenario, seed: u64) -> Vec<Results> {
    let mut sweep = Sweep::new([seed]);
    sweep.jobs = NonZero::new(2).expect("not zero");
    sweep.run(scenario, |_| ())
}

/// Runs every scenario not listed in `LARGE` with random seed 1 and caches the results.
fn all_results() -> &'static [(String, Vec<Results>)] {
    static ALL: OnceLock<Vec<(String, Vec<Results>)>> = OnceLock::new();
    ALL.get_or_init(|| {
        let mut all = Vec::new();
        for name in names() {
            if LARGE.contains(&name.as_str()) {
                continue;
            }
            let mut scenario = shipped(&name);
            if let Some(counts) = scenario.grid.get_mut("nodes.count") {
                counts.retain(|count| count.as_integer() <= Some(MOST_NODES));
            }
            all.push((name, run(&scenario, 1)));
        }
        all
    })
}

#[test]
#[ignore = "slow: a long simulation"]
fn shipped_scenarios_pass() {
    let names = names();
    assert!(LARGE.iter().all(|large| names.iter().any(|name| name == large)), "{names:?}");
    let mut failures = Vec::new();
    for (name, results) in all_results() {
        for run in results.iter().flat_map(|results| &results.runs) {
            if run.verdict != Verdict::Passed {
                failures.push(format!("{name} {:?}: {:?}", run.point, run.verdict));
            }
        }
    }
    assert!(failures.is_empty(), "seed 1 of\n{}", failures.join("\n"));
}

/// Checking a scenario's targets requires one run per random seed. That is too slow for larger
/// clusters, so `.ci/nightly` checks those.
#[test]
#[ignore = "slow: a long simulation"]
fn small_scenarios_meet_their_targets() {
    let mut judged = Vec::new();
    for name in names() {
        let scenario = shipped(&name);
        if scenario.targets.is_empty() || scenario.nodes.count > MANY {
            continue;
        }
        // Skip the `down-after` scenarios, which have 400 runs or more.
        // `detection::settings` spot-checks their targets.
        if name.starts_with("down-after") {
            continue;
        }
        // These outages last too long. `services_and_leaders` checks the same settings.
        if ["pagerduty-2013", "slack-2021"].contains(&name.as_str()) {
            continue;
        }
        let results = Sweep::new(scenario.seeds.clone()).run(&scenario, |_| ());
        judged.extend(judge_targets(&scenario, &results));
    }
    assert!(!judged.is_empty(), "no small scenario has a target");
    for target in judged {
        assert_eq!(target.verdict(), Verdict::Passed);
    }
}

#[test]
#[ignore = "slow: a long simulation"]
fn shipped_scenarios_cover_every_message() {
    let runs =
        all_results().iter().flat_map(|(_, all)| all.iter().flat_map(|results| &results.runs));
    let seen: BTreeSet<&str> = runs.flat_map(|run| run.figures.sent.keys().copied()).collect();
    // Exempt `keys` messages, because no scenario rotates the cookie. `key_rotation.rs` covers
    // them.
    let others = dissect::kinds().filter(|kind| *kind != "keys");
    let missing: Vec<&str> = others.filter(|kind| !seen.contains(kind)).collect();
    assert!(missing.is_empty(), "no scenario sends {missing:?}");
}

#[test]
fn run_hashes_match_other_builds() {
    let hash = |name: &str, seed| run(&shipped(name), seed)[0].runs[0].hash;
    let is: Vec<_> = HASHES.map(|(name, seed, _)| (name, seed, hash(name, seed))).into();
    assert_eq!(is, HASHES, "now they are {is:#x?}");
}

#[test]
fn shipped_scenario_files_parse_and_have_all_checks() {
    let names = names();
    for name in &names {
        assert!(!shipped(name).is_question(), "{name} needs [expect], or a check is left out");
    }
    assert!(names.len() > 50, "{names:?}");
}

#[test]
fn scenarios_from_papers_are_compared_with_them() {
    for (name, path) in files() {
        let is_from_paper = path.parent().is_some_and(|folder| folder.ends_with("papers"));
        assert_eq!(is_from_paper, !shipped(&name).paper.is_empty(), "{name}");
    }
}

/// Collects the known misses (expected failures) that are declared by a scenario, its targets and
/// any scenarios it generates.
fn known_misses(scenario: &Scenario) -> BTreeSet<String> {
    let mut misses = BTreeSet::new();
    for seed in scenario.seeds.clone() {
        misses.extend(scenario.drawn(seed).expect("a valid scenario").known_misses);
    }
    for target in &scenario.targets {
        misses.extend(target.known_misses.iter().cloned());
    }
    misses
}

#[test]
fn guarantees_list_exactly_the_known_misses() {
    let mut declared = BTreeSet::new();
    for name in names() {
        for limit in known_misses(&shipped(&name)) {
            declared.insert(format!("{name}: {limit}"));
        }
    }
    let section = GUARANTEES.split("\n## ").find(|section| section.starts_with("Known defects"));
    let mut listed = BTreeSet::new();
    for row in section.expect("the page has this section").lines() {
        let ["", scenario, limits, ..] = row.split('|').collect::<Vec<_>>()[..] else { continue };
        let Some(name) = quoted(scenario).next() else { continue };
        listed.extend(quoted(limits).map(|limit| format!("{name}: {limit}")));
    }
    assert_eq!(listed, declared, "update the known defects in guarantees.md");
}
