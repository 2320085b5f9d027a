//! `chisme-sim swarm`.

use std::process::Command;

use serde_json::Value;

use super::fixtures::{SPLIT, ScenarioDir};
use crate::chisme_sim;
use crate::harness::run::{Run, clean};
use crate::harness::wait::until;

#[test]
fn swarm_scenario_can_be_run_and_replayed() {
    const SWARM: &str = "why = 'a'\nexpected = 'b'\nsource = 'c'\nliveness = '180s'\n\
        [swarm]\nnodes = '4..6'\nfaults = '1..2'\nbegin_within = '5s'\nlast_at_most = '5s'\n";
    let dir = ScenarioDir::with(SWARM);
    assert!(dir.sim(&["list"]).expect_success().contains("4-6"));
    let json = dir.sim(&["run", "split", "--seeds", "1..6", "--json"]).expect_success();
    let json: Value = serde_json::from_str(&json).expect("the output is JSON");
    let runs = json["runs"].as_array().expect("a list");
    let marks = |run: &Value| run["marks"].as_object().map(|marks| marks.keys().cloned().collect());
    let drawn: std::collections::BTreeSet<Option<Vec<String>>> = runs.iter().map(marks).collect();
    assert!(runs.len() == 6 && drawn.len() > 3, "each seed draws other faults: {drawn:?}");
    let replay = dir.sim(&["replay", "split", "--seed", "3"]).expect_success();
    assert!(replay.contains(&format!("hash {}", runs[2]["hash"].as_str().expect("a string"))));
    expect_swarm_passes(|| dir.sim(&["swarm", "split", "--for", "500ms"]));
    let both = ScenarioDir::with(&format!("{SWARM}[nodes]\ncount = 5\n"));
    both.sim(&["run", "split"]).expect_refused(&["nodes", "[swarm]"]);
    ScenarioDir::with(SPLIT).sim(&["swarm", "split"]).expect_refused(&["\"split\"", "[swarm]"]);
}

#[test]
fn swarm_passes_until_time_limit() {
    expect_swarm_passes(|| {
        let mut command = Command::new(chisme_sim());
        Run::of(clean(&mut command).args(["swarm", "--for", "2s"]))
    });
}

/// Retries if the machine is so slow that the time limit has passed before the first scenario.
#[track_caller]
fn expect_swarm_passes(swarm: impl Fn() -> Run) {
    until("the swarm has run a scenario", || {
        let text = swarm().expect_success();
        assert!(text.ends_with(" scenarios, 0 failed\n"), "{text}");
        !text.starts_with("0 ")
    });
}

#[cfg(unix)]
mod unix {
    use crate::fixtures::{ScenarioDir, run_printed_command};

    /// A swarm whose scenarios all fail because no cluster converges within 10 ms.
    const FAILING_SWARM: &str = "why = 'a'\nexpected = 'b'\nsource = 'c'\nliveness = '10ms'\n\
    [swarm]\nnodes = '4..6'\nfaults = '1..2'\nbegin_within = '5s'\nlast_at_most = '5s'\n";

    #[test]
    fn swarm_failure_is_printed_if_unwritable() {
        let dir = ScenarioDir::with(FAILING_SWARM);
        let folder = dir.file("f f");
        let swarm = ["swarm", "split", "--jobs", "1", "--failures"];
        let here = |folder: &std::path::Path| {
            dir.sim(&[&swarm[..], &[folder.to_str().expect("valid UTF-8")]].concat())
        };
        let run = here(&folder);
        assert_eq!(
            (run.status, run_printed_command(&run.stderr).status),
            (Some(1), Some(1)),
            "{run}"
        );
        let mut files = std::fs::read_dir(&folder).expect("list the directory");
        let file = files.next().expect("a file").expect("read").path();
        assert!(files.next().is_none(), "only the failure");
        std::fs::remove_file(&file).expect("remove the file");
        std::fs::create_dir(&file).expect("a folder in its place");
        let run = here(&folder);
        assert!(run.status == Some(1) && run.stderr.contains(": not live: "), "{run}");
        assert!(
            run.stderr.contains("cannot write") && run.stderr.contains("--from-seed "),
            "{run}"
        );
        here(&dir.file("split.toml/x")).expect_refused(&["split.toml/x"]);
    }
}
