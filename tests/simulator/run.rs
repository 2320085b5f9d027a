//! `chisme-sim`: its output, its exit status, and the commands that repeat a failure.

use std::path::PathBuf;
use std::process::{Command, Stdio};

use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;
use tempfile::TempDir;

use crate::chisme_sim;
use crate::harness::run::{Run, clean};
use crate::harness::wait::until_some;

const SPLIT: &str = r#"
why = "A cut heals. Nothing else."
expected = "One view again."
source = "none"
seeds = "1..3"

[nodes]
count = 8

[[fault]]
at = "5s"
for = "20s"
cut = { off = "half" }
"#;

/// A folder with one scenario named `split`.
struct Place(TempDir);

impl Place {
    fn with(text: &str) -> Self {
        let dir = TempDir::with_prefix("chisme").expect("a directory");
        std::fs::write(dir.path().join("split.toml"), text).expect("written");
        Self(dir)
    }

    fn file(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    fn command(&self, args: &[&str]) -> Command {
        let mut command = Command::new(chisme_sim());
        clean(&mut command).args(args).arg("--dir").arg(self.0.path());
        command
    }

    #[track_caller]
    fn sim(&self, args: &[&str]) -> Run {
        Run::of(&mut self.command(args))
    }
}

#[test]
fn list_shows_scenarios() {
    let place = Place::with(SPLIT);
    let list = place.sim(&["list"]).expect_success();
    assert!(list.contains("split") && list.contains("A cut heals.\n"), "{list}");
}

#[test]
fn all_scenario_files_are_valid() {
    let shipped = concat!(env!("CARGO_MANIFEST_DIR"), "/../../simulations");
    let mut command = Command::new(chisme_sim());
    let list = Run::of(clean(&mut command).args(["list", "--dir", shipped])).expect_success();
    assert!(list.lines().count() > 50, "{list}");
}

#[test]
fn local_folder_replaces_built_in_scenarios() {
    let empty = TempDir::with_prefix("chisme").expect("a directory");
    let sim = |args: &[&str]| {
        let mut command = Command::new(chisme_sim());
        Run::of(clean(&mut command).args(args).current_dir(empty.path()))
    };
    let written = sim(&["show", "crash-one"]).expect_success();
    let file = concat!(env!("CARGO_MANIFEST_DIR"), "/../../simulations/crash-one.toml");
    assert_eq!(written, std::fs::read_to_string(file).expect("it is there"));
    let table = sim(&["run", "crash-one", "--seeds", "1"]).expect_success();
    assert!(table.contains("\ncrash-one "), "{table}");
    let missed = ["run", "crash-one", "--seeds", "1", "--set", "expect.detection.p50=1ms"];
    let run = sim(&missed);
    assert!(
        run.status == Some(1) && run.stderr.contains("chisme-sim replay crash-one --seed 1"),
        "{run}"
    );
    assert!(!run.stderr.contains("--dir"), "{run}");
    sim(&["run", "crash-one", "--set", "nodes.count=1"]).expect_refused(&["crash-one (built in)"]);
    let listed = |name: &str| {
        let list = sim(&["list"]).expect_success();
        list.lines().find(|line| line.starts_with(name)).map(str::to_owned)
    };
    assert!(listed("crash-one ").is_some_and(|line| line.contains(" 32 ")));
    let folder = empty.path().join("simulations");
    std::fs::create_dir(&folder).expect("it is made");
    for name in ["crash-one", "mine"] {
        let smaller = written.replace("count = 32", "count = 7");
        std::fs::write(folder.join(name).with_extension("toml"), smaller).expect("written");
        assert!(listed(&format!("{name} ")).is_some_and(|line| line.contains(" 7 ")));
    }
    assert!(sim(&["show", "crash-one"]).expect_success().contains("count = 7"));
    assert!(listed("split-half-heal ").is_some(), "all others are there still");
}

#[test]
fn run_prints_table_or_json() {
    let place = Place::with(SPLIT);
    let table = place.sim(&["run", "split"]).expect_success();
    let row = table.lines().find(|line| line.contains("split")).expect("a row").to_owned();
    let words: Vec<&str> = row.split_whitespace().collect();
    assert_eq!(words[..3], ["split", "3", "0"], "three runs, none failed: {row}");
    let json = place.sim(&["run", "split", "--seeds", "1..2", "--json"]).expect_success();
    let json: Value = serde_json::from_str(&json).expect("it is JSON");
    assert_eq!(json["version"], 2);
    assert_eq!(json["runs"].as_array().map(Vec::len), Some(2));
}

#[test]
fn baseline_is_compared_but_never_fails() {
    // foca accepts any report that a node is down, so the baseline misses this expectation. Both
    // detectors share a row of the table.
    let place = Place::with(&format!("{SPLIT}\n[expect]\nfalse_downs = 0\n"));
    let both = ["run", "split", "--seeds", "1..2", "--baseline"];
    let table = place.sim(&both).expect_success();
    let rows: Vec<&str> = table.lines().filter(|line| line.contains("split")).collect();
    assert!(rows.len() == 1 && rows[0].contains(" s ("), "{table}");
    assert!(table.contains("In brackets: foca alone"), "{table}");
    let json = place.sim(&[&both[..], &["--json"]].concat()).expect_success();
    let json: Value = serde_json::from_str(&json).expect("it is JSON");
    let beside = &json["points"][0];
    assert_eq!((&beside["chisme"]["runs"], &beside["baseline"]["runs"]), (&2.into(), &2.into()));
    assert_ne!(beside["chisme"]["events"], beside["baseline"]["events"]);
    assert_eq!(json["failed"], 0);
    // The grid of a scenario can also select the baseline.
    let grid = Place::with(&format!("{SPLIT}\n[grid]\ndetector = ['chisme', 'baseline']\n"));
    let table = grid.sim(&["run", "split", "--seeds", "1..2"]).expect_success();
    assert!(table.contains("In brackets: foca alone"), "{table}");
    let alone = place.sim(&["replay", "split", "--seed", "1", "--set", "detector=baseline"]);
    assert!(alone.expect_success().contains("seed 1: "));
}

#[test]
fn missed_expectation_and_liveness_fail() {
    let missed = Place::with(&format!("{SPLIT}\n[expect]\nconverged_within = \"1ms\"\n"));
    let run = missed.sim(&["run", "split"]);
    assert_eq!(run.status, Some(1), "{run}");
    assert!(run.stderr.contains("seed 1: missed: converged"), "{run}");
    assert!(run.stderr.contains("chisme-sim replay split --seed 1"), "{run}");

    let not_live = Place::with(&SPLIT.replace("seeds =", "liveness = \"10ms\"\nseeds ="));
    let run = not_live.sim(&["run", "split"]);
    assert_eq!(run.status, Some(1), "{run}");
    assert!(run.stderr.contains("not live"), "{run}");

    let known = Place::with(&format!(
        "known_misses = [\"converged_within\"]\n{SPLIT}\n[expect]\nconverged_within = \"1ms\"\n"
    ));
    let text = known.sim(&["run", "split"]).expect_success();
    assert!(text.contains("known miss: converged_within"), "{text}");
}

#[test]
fn broken_rule_outweighs_missed_expectation() {
    // Frequent probes with 90 relays each exceed the limit of datagrams per second.
    let storm =
        "\n[config]\nprobe_period = \"10ms\"\nprobe_timeout = \"5ms\"\nindirect_probes = 90\n";
    let cut = SPLIT.replace("count = 8", "count = 90\nacquainted = true");
    let cut = cut.replace("at = \"5s\"", "at = \"1s\"").replace("for = \"20s\"", "for = \"2s\"");
    let place = Place::with(&format!("{cut}{storm}"));
    std::fs::write(place.file("missed.toml"), format!("{SPLIT}{MISSED}")).expect("written");
    let run = place.sim(&["run", "missed", "split", "--seeds", "1"]);
    assert_eq!(run.status, Some(1), "{run}");
    assert!(run.stderr.contains("split, seed 1: unsafe: "), "{run}");
    assert!(run.stderr.contains("sends more than 4720 datagrams in one second"), "{run}");
    let replay = place.sim(&["replay", "split", "--seed", "1"]);
    assert_eq!(replay.status, Some(1), "{replay}");
}

#[test]
fn scenario_errors_quote_line_and_key() {
    let place = Place::with(&SPLIT.replace("half", "haf"));
    place.sim(&["run", "split"]).expect_refused(&["split.toml", "line 13", "\"haf\""]);
    let place = Place::with(SPLIT);
    place.sim(&["run", "split", "nothing"]).expect_refused(&["\"nothing\"", "chisme-sim list"]);
    place.sim(&["run", "split", "--set", "network.los=1"]).expect_refused(&["los", "loss"]);
    place.sim(&["run", "split", "--set", "loss"]).expect_refused(&["\"loss\"", "network.loss=0.2"]);
    place.sim(&["run", "split", "--seeds", "5..1"]).expect_refused(&["5..1", "1..1000"]);
}

#[test]
fn replay_repeats_run_in_detail() {
    let place = Place::with(SPLIT);
    let replay = || place.sim(&["replay", "split", "--seed", "2", "-v"]).expect_success();
    let (first, second) = (replay(), replay());
    assert_eq!(first, second);
    assert!(first.contains("n0: down n4") && first.contains("seed 2: passed"), "{first}");
    let other = place.sim(&["replay", "split", "--seed", "2", "--set", "nodes.count=6", "-v"]);
    assert!(!other.expect_success().contains("n7"));
    let acquainted = ["replay", "split", "--seed", "2", "--set", "nodes.acquainted=true", "-v"];
    let told = place.sim(&acquainted).expect_success();
    let before = told.split("fault: ").next().unwrap_or_default();
    assert!(before.ends_with("0.000000 s  8 nodes begin acquainted\n    5.000000 s  "), "{told}");
    assert!(told.contains("n0: alive n4"), "when the cut heals: {told}");
}

#[test]
fn ctrl_c_prints_results_so_far() {
    let place = Place::with(SPLIT);
    let mut command = place.command(&["run", "split", "--seeds", "1..1000000"]);
    let mut child =
        command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().expect("it starts");
    // In two seconds of processor time, some runs have ended.
    let has_worked = || {
        let stat = std::fs::read_to_string(format!("/proc/{}/stat", child.id())).ok()?;
        let ticks: u64 = stat.split_whitespace().nth(13)?.parse().ok()?;
        (ticks > 200).then_some(())
    };
    until_some("some runs have ended", has_worked);
    let pid = Pid::from_raw(child.id().cast_signed()).expect("a process");
    kill_process(pid, Signal::INT).expect("it runs");
    let status = until_some("it has ended", || child.try_wait().expect("our child"));
    assert_eq!(status.code(), Some(130));
    let table = std::io::read_to_string(child.stdout.take().expect("piped")).expect("text");
    assert!(table.contains("split") && table.contains("RUNS"), "{table}");
    let told = std::io::read_to_string(child.stderr.take().expect("piped")).expect("text");
    assert!(told.contains("interrupted"), "{told}");
}

#[test]
fn report_is_a_page_that_needs_nothing_else() {
    let place = Place::with(SPLIT);
    let page = place.file("r.html");
    let nowhere = place.file("no/such/folder.html");
    for what in [&["run", "split"][..], &["replay", "split", "--seed", "2"]] {
        let report = |path: &str| place.sim(&[what, &["--report", path]].concat());
        report(page.to_str().expect("text")).expect_success();
        let text = std::fs::read_to_string(&page).expect("a page");
        assert!(text.starts_with("<!doctype html>") && text.contains("chisme-sim replay split"));
        assert!(!text.contains("src="), "it loads nothing");
        std::fs::remove_file(&page).expect("it was written");
        report(nowhere.to_str().expect("text")).expect_refused(&["folder.html"]);
        report("-").expect_refused(&["--report", "./-"]);
    }
}

/// An expectation that no run meets.
const MISSED: &str = "\n[expect]\nconverged_within = \"1ms\"\n";

/// Ranges for which every random scenario fails, because no cluster converges within 10 ms.
const FAILING_SWARM: &str = "why = 'a'\nexpected = 'b'\nsource = 'c'\nliveness = '10ms'\n\
    [swarm]\nnodes = '4..6'\nfaults = '1..2'\nbegin_within = '5s'\nlast_at_most = '5s'\n";

/// Runs the first command after `again:` in a text with a shell.
#[track_caller]
fn again(text: &str) -> Run {
    let command = text.lines().find_map(|line| line.trim().strip_prefix("again: chisme-sim "));
    let command = command.unwrap_or_else(|| panic!("no command in {text}"));
    let mut shell = Command::new("sh");
    Run::of(clean(&mut shell).args(["-c", &format!("'{}' {command}", chisme_sim())]))
}

#[test]
fn printed_command_repeats_failure() {
    let place = Place::with(SPLIT);
    let odd = place.file("an odd' file.toml");
    std::fs::write(&odd, SPLIT).expect("written");
    let odd = odd.to_str().expect("text");
    let changes =
        ["--seeds", "3", "--set", "expect.converged_within=1ms", "--set", "nodes.count=6"];
    for word in ["split", odd] {
        let run = place.sim(&[&["run", word][..], &changes].concat());
        assert_eq!(run.status, Some(1), "{run}");
        let repeated = again(&run.stderr);
        assert_eq!(repeated.status, Some(1), "{repeated}");
        assert!(repeated.stdout.contains("seed 3: missed: converged"), "{repeated}");
        assert_eq!(again(&repeated.stdout).status, Some(1), "a replay says it too");
    }
    let page = place.file("r.html");
    let report = ["--report", page.to_str().expect("text")];
    place.sim(&[&["run", "split"][..], &changes, &report].concat());
    let page = std::fs::read_to_string(&page).expect("a page");
    assert!(page.contains("--set expect.converged_within=1ms --set nodes.count=6"));
    assert!(page.contains(&format!("--dir {}", place.0.path().display())));
    // The values of the grid replace those of the scenario.
    let grid = Place::with(&format!("{SPLIT}{MISSED}\n[grid]\n'nodes.count' = [4]\n"));
    let run = grid.sim(&["run", "split", "--seeds", "1"]);
    assert_eq!((run.status, again(&run.stderr).status), (Some(1), Some(1)), "{run}");
}

#[test]
fn closed_stdout_changes_no_result() {
    let place = Place::with(&format!("{SPLIT}{MISSED}"));
    let page = place.file("r.html");
    let mut command = place.command(&["run", "split", "--report", page.to_str().expect("text")]);
    let mut child = command.stdout(Stdio::piped()).stderr(Stdio::null()).spawn().expect("starts");
    drop(child.stdout.take());
    let status = until_some("it has ended", || child.try_wait().expect("our child"));
    assert_eq!(status.code(), Some(1));
    assert!(page.is_file(), "the report is written");
}

#[test]
fn swarm_failure_is_printed_if_unwritable() {
    let place = Place::with(FAILING_SWARM);
    let folder = place.file("f f");
    let swarm = ["swarm", "split", "--jobs", "1", "--failures"];
    let here = |folder: &std::path::Path| {
        place.sim(&[&swarm[..], &[folder.to_str().expect("text")]].concat())
    };
    let run = here(&folder);
    assert_eq!((run.status, again(&run.stderr).status), (Some(1), Some(1)), "{run}");
    let mut files = std::fs::read_dir(&folder).expect("it was made");
    let file = files.next().expect("a file").expect("read").path();
    assert!(files.next().is_none(), "only the failure");
    std::fs::remove_file(&file).expect("it is there");
    std::fs::create_dir(&file).expect("a folder in its place");
    let run = here(&folder);
    assert!(run.status == Some(1) && run.stderr.contains(": not live: "), "{run}");
    assert!(run.stderr.contains("cannot write") && run.stderr.contains("--from-seed "), "{run}");
    here(&place.file("split.toml/x")).expect_refused(&["split.toml/x"]);
}

#[test]
fn failed_write_is_an_error() {
    let place = Place::with(SPLIT);
    let full = place.sim(&["run", "split", "--seeds", "1", "--report", "/dev/full"]);
    assert!(full.status == Some(1) && full.stderr.contains("/dev/full"), "{full}");
}

/// Starts a command and sends it SIGINT as soon as it handles that signal. Returns its exit status
/// and stderr.
fn interrupted(mut command: Command) -> (Option<i32>, String) {
    let mut child =
        command.stdout(Stdio::null()).stderr(Stdio::piped()).spawn().expect("it starts");
    let pid = Pid::from_raw(child.id().cast_signed()).expect("a process");
    let caught = || {
        let status = std::fs::read_to_string(format!("/proc/{pid}/status")).ok()?;
        let mask = status.lines().find_map(|line| line.strip_prefix("SigCgt:"))?.trim();
        let mask = u64::from_str_radix(mask, 16).ok()?;
        (mask & (1 << (Signal::INT.as_raw() - 1)) != 0).then_some(())
    };
    until_some("it handles SIGINT", caught);
    kill_process(pid, Signal::INT).expect("it runs");
    let status = until_some("it has ended", || child.try_wait().expect("our child"));
    let err = std::io::read_to_string(child.stderr.take().expect("piped")).expect("text");
    (status.code(), err)
}

#[test]
fn ctrl_c_interrupts_every_command() {
    let long = SPLIT.replace("for = \"20s\"", "for = \"700h\"");
    let place = Place::with(&long);
    let page = place.file("r.html");
    let page = page.to_str().expect("text");
    let (status, err) = interrupted(place.command(&["replay", "split", "--seed", "1"]));
    assert!(status == Some(130) && err.contains("interrupted"), "{status:?} {err}");
    let (status, err) = interrupted(place.command(&["run", "split", "--report", page]));
    assert!(status == Some(130) && err.contains("the report is not written"), "{status:?} {err}");
    // A long run of a thousand nodes is interrupted, too.
    let short = Place::with(SPLIT);
    let long = ["run", "split", "--set", "nodes.count=1000"];
    let (status, err) = interrupted(short.command(&long));
    assert!(status == Some(130) && err.contains("interrupted"), "{status:?} {err}");
    let (status, err) = interrupted(short.command(&["swarm"]));
    assert!(status == Some(130) && err.contains("interrupted"), "{status:?} {err}");
}

#[test]
fn replay_uses_first_point_of_grid() {
    let grid = "\n[grid]\n\"nodes.count\" = [5, 7]\n";
    let place = Place::with(&format!("{SPLIT}{grid}"));
    let run = place.sim(&["replay", "split", "--seed", "1"]);
    assert!(run.status == Some(0) && run.stderr.contains("at nodes.count=5, the first"), "{run}");
    let run = place.sim(&["replay", "split", "--seed", "1", "--set", "nodes.count=7"]);
    assert!(run.status == Some(0) && !run.stderr.contains("first point"), "{run}");
    place.sim(&["run", "split", "split"]).expect_refused(&["two of these", "\"split\""]);
    let json = place.sim(&["run", "split", "--json"]).expect_success();
    let json: Value = serde_json::from_str(&json).expect("it is JSON");
    assert_eq!(json["interrupted"], false);
}

#[test]
fn shrunk_scenario_is_printed_and_replayable() {
    let place = Place::with(&format!("{SPLIT}{MISSED}"));
    let run = place.sim(&["run", "split", "--seeds", "1", "--shrink", "--json"]);
    let json: Value = serde_json::from_str(&run.stdout).expect("one document");
    assert_eq!((run.status, &json["shrunk"]["seed"]), (Some(1), &1.into()), "{run}");
    let smaller = place.file("smaller.toml");
    std::fs::write(&smaller, json["shrunk"]["toml"].as_str().expect("text")).expect("written");
    let replay = place.sim(&["replay", smaller.to_str().expect("text"), "--seed", "1"]);
    assert_eq!(replay.status, Some(1), "{replay}");
    let command = "chisme-sim replay split-shrunk.toml --seed 1";
    assert!(run.stderr.contains(command), "{run}");
    let text = place.sim(&["run", "split", "--seeds", "1", "--shrink"]);
    assert!(text.stdout.contains("\n# seed 1\n"), "{text}");
    let none = Place::with(SPLIT).sim(&["run", "split", "--seeds", "1", "--shrink"]);
    assert!(none.status == Some(0) && none.stderr.contains("nothing to shrink"), "{none}");
    // A target applies to all seeds together, so no single run can be shrunk.
    let target = "\n[[target]]\nexpect = { converged_within = \"1ms\" }\n";
    let missed = Place::with(&format!("{SPLIT}{target}")).sim(&["run", "split", "--shrink"]);
    assert!(missed.status == Some(1) && missed.stderr.contains("nothing to shrink"), "{missed}");
}

#[test]
fn excessive_numbers_are_rejected() {
    let place = Place::with(SPLIT);
    let refused = |args: &[&str], quote: &str| {
        place.sim(&[&["run", "split"][..], args].concat()).expect_refused(&[quote]);
    };
    refused(&["--seeds", "1..18446744073709551615"], "1000000");
    refused(&["--seeds", "1..===3"], "1..1000");
    refused(&["--jobs", "100000"], "at most 256");
    refused(&["--jobs", "0"], "jobs: at least 1");
    let endless = Place::with(&SPLIT.replace("1..3", "1..9223372036854775807"));
    endless.sim(&["run", "split"]).expect_refused(&["split", "1000000", "--seeds"]);
}

#[test]
fn list_reports_invalid_files_and_folders() {
    let place = Place::with(SPLIT);
    let nowhere = |args: &[&str]| {
        let mut command = Command::new(chisme_sim());
        clean(&mut command).args(args).current_dir(place.0.path());
        Run::of(&mut command)
    };
    nowhere(&["list", "--dir", "not-there"]).expect_refused(&["not-there", "--dir"]);
    nowhere(&["run", "crash-onne"]).expect_refused(&["crash-onne", "`chisme-sim list`"]);
    let there = ["run", "crash-one", "--dir", "not-there"];
    nowhere(&there).expect_refused(&["crash-one", "not-there", "--dir"]);
    place.sim(&["run", "crash-one"]).expect_refused(&["crash-one", "list --dir"]);
    std::fs::write(place.file("bad.toml"), "nonsense = 1").expect("written");
    let run = place.sim(&["list"]);
    assert!(run.status == Some(2) && run.stderr.contains("bad.toml"), "{run}");
    assert!(run.stdout.contains("split"), "{run}");
    for file in ["bad.toml", "split.toml"] {
        std::fs::remove_file(place.file(file)).expect("it is there");
    }
    let run = place.sim(&["list"]);
    assert!(run.status == Some(0) && run.stderr.contains("no scenario in"), "{run}");
}

#[test]
fn swarm_scenario_can_be_run_and_replayed() {
    const SWARM: &str = "why = 'a'\nexpected = 'b'\nsource = 'c'\nliveness = '180s'\n\
        [swarm]\nnodes = '4..6'\nfaults = '1..2'\nbegin_within = '5s'\nlast_at_most = '5s'\n";
    let place = Place::with(SWARM);
    assert!(place.sim(&["list"]).expect_success().contains("4-6"));
    let json = place.sim(&["run", "split", "--seeds", "1..6", "--json"]).expect_success();
    let json: Value = serde_json::from_str(&json).expect("it is JSON");
    let runs = json["runs"].as_array().expect("a list");
    let marks = |run: &Value| run["marks"].as_object().map(|marks| marks.keys().cloned().collect());
    let drawn: std::collections::BTreeSet<Option<Vec<String>>> = runs.iter().map(marks).collect();
    assert!(runs.len() == 6 && drawn.len() > 3, "each seed draws other faults: {drawn:?}");
    let replay = place.sim(&["replay", "split", "--seed", "3"]).expect_success();
    assert!(replay.contains(&format!("hash {}", runs[2]["hash"].as_str().expect("text"))));
    let swarm = place.sim(&["swarm", "split", "--for", "500ms"]).expect_success();
    assert!(swarm.ends_with(" scenarios, 0 failed\n"), "{swarm}");
    let both = Place::with(&format!("{SWARM}[nodes]\ncount = 5\n"));
    both.sim(&["run", "split"]).expect_refused(&["nodes", "[swarm]"]);
    Place::with(SPLIT).sim(&["swarm", "split"]).expect_refused(&["\"split\"", "[swarm]"]);
}

#[test]
fn swarm_passes_until_time_limit() {
    let mut command = Command::new(chisme_sim());
    let run = Run::of(clean(&mut command).args(["swarm", "--for", "2s"]));
    let text = run.expect_success();
    assert!(text.ends_with(" scenarios, 0 failed\n") && !text.starts_with("0 "), "{text}");
}
