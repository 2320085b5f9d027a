//! `chisme-sim replay`, and the replay commands that failed runs print.

use serde_json::Value;

use super::fixtures::{MISSED, SPLIT, ScenarioDir};

#[test]
fn replay_repeats_run_in_detail() {
    let dir = ScenarioDir::with(SPLIT);
    let replay = || dir.sim(&["replay", "split", "--seed", "2", "-v"]).expect_success();
    let (first, second) = (replay(), replay());
    assert_eq!(first, second);
    assert!(first.contains("n0: down n4: no response for "), "{first}");
    assert!(first.contains("(reported by n") && !first.contains("@sim"), "{first}");
    assert!(first.contains("seed 2: passed"), "{first}");
    let other = dir.sim(&["replay", "split", "--seed", "2", "--set", "nodes.count=6", "-v"]);
    assert!(!other.expect_success().contains("n7"));
    let acquainted = ["replay", "split", "--seed", "2", "--set", "nodes.acquainted=true", "-v"];
    let output = dir.sim(&acquainted).expect_success();
    let before = output.split("fault: ").next().unwrap_or_default();
    assert!(before.ends_with("0.000000 s  8 nodes begin acquainted\n    5.000000 s  "), "{output}");
    assert!(output.contains("n0: alive n4"), "when the cut heals: {output}");
}

#[test]
fn replay_uses_first_point_of_grid() {
    let grid = "\n[grid]\n\"nodes.count\" = [5, 7]\n";
    let dir = ScenarioDir::with(&format!("{SPLIT}{grid}"));
    let run = dir.sim(&["replay", "split", "--seed", "1"]);
    assert!(
        run.status == Some(0) && run.stderr.contains("first grid point, nodes.count=5:"),
        "{run}"
    );
    let run = dir.sim(&["replay", "split", "--seed", "1", "--set", "nodes.count=7"]);
    assert!(run.status == Some(0) && !run.stderr.contains("first grid point"), "{run}");
    dir.sim(&["run", "split", "split"]).expect_refused(&["two of the selected", "\"split\""]);
    let json = dir.sim(&["run", "split", "--json"]).expect_success();
    let json: Value = serde_json::from_str(&json).expect("the output is JSON");
    assert_eq!(json["interrupted"], false);
}

#[test]
fn shrunk_scenario_is_printed_and_replayable() {
    let dir = ScenarioDir::with(&format!("{SPLIT}{MISSED}"));
    let run = dir.sim(&["run", "split", "--seeds", "1", "--shrink", "--json"]);
    let json: Value = serde_json::from_str(&run.stdout).expect("one document");
    assert_eq!((run.status, &json["shrunk"]["seed"]), (Some(1), &1.into()), "{run}");
    let smaller = dir.file("smaller.toml");
    std::fs::write(&smaller, json["shrunk"]["toml"].as_str().expect("a string"))
        .expect("write the file");
    let replay = dir.sim(&["replay", smaller.to_str().expect("valid UTF-8"), "--seed", "1"]);
    assert_eq!(replay.status, Some(1), "{replay}");
    let command = "chisme-sim replay split-shrunk.toml --seed 1";
    assert!(run.stderr.contains(command), "{run}");
    let text = dir.sim(&["run", "split", "--seeds", "1", "--shrink"]);
    assert!(text.stdout.contains("\n# seed 1\n"), "{text}");
    let none = ScenarioDir::with(SPLIT).sim(&["run", "split", "--seeds", "1", "--shrink"]);
    assert!(none.status == Some(0) && none.stderr.contains("nothing to shrink"), "{none}");
    // A target is evaluated across all random seeds. When it is missed, no individual run has
    // failed, so there is nothing to shrink.
    let target = "\n[[target]]\nexpect = { converged_within = \"1ms\" }\n";
    let missed = ScenarioDir::with(&format!("{SPLIT}{target}")).sim(&["run", "split", "--shrink"]);
    assert!(missed.status == Some(1) && missed.stderr.contains("nothing to shrink"), "{missed}");
}

#[cfg(unix)]
mod unix {
    use crate::fixtures::{MISSED, SPLIT, ScenarioDir, run_printed_command};

    #[test]
    fn printed_command_reproduces_failure() {
        let dir = ScenarioDir::with(SPLIT);
        let odd = dir.file("an odd' file.toml");
        std::fs::write(&odd, SPLIT).expect("write the file");
        let odd = odd.to_str().expect("valid UTF-8");
        let changes =
            ["--seeds", "3", "--set", "expect.converged_within=1ms", "--set", "nodes.count=6"];
        for word in ["split", odd] {
            let run = dir.sim(&[&["run", word][..], &changes].concat());
            assert_eq!(run.status, Some(1), "{run}");
            let repeated = run_printed_command(&run.stderr);
            assert_eq!(repeated.status, Some(1), "{repeated}");
            assert!(repeated.stdout.contains("seed 3: missed: converged"), "{repeated}");
            assert_eq!(
                run_printed_command(&repeated.stdout).status,
                Some(1),
                "a replay says it too"
            );
        }
        let page = dir.file("r.html");
        let report = ["--report", page.to_str().expect("valid UTF-8")];
        dir.sim(&[&["run", "split"][..], &changes, &report].concat());
        let page = std::fs::read_to_string(&page).expect("a page");
        assert!(page.contains("--set expect.converged_within=1ms --set nodes.count=6"));
        // The path is quoted if it has a space.
        let (_, after_flag) = page.split_once("--dir ").expect("the page names the directory");
        assert!(after_flag.contains(dir.0.path().to_str().expect("valid UTF-8")));
        // The printed command must also work when a grid overrides the scenario's values.
        let grid = ScenarioDir::with(&format!("{SPLIT}{MISSED}\n[grid]\n'nodes.count' = [4]\n"));
        let run = grid.sim(&["run", "split", "--seeds", "1"]);
        assert_eq!(
            (run.status, run_printed_command(&run.stderr).status),
            (Some(1), Some(1)),
            "{run}"
        );
    }
}
