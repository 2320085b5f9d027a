//! How the commands find scenarios: by name, by folder and by path.

use std::process::Command;

use tempfile::TempDir;

use crate::chisme_sim;
use crate::harness::run::{Run, clean};

#[test]
fn local_folder_replaces_built_in_scenarios() {
    let empty = TempDir::with_prefix("chisme").expect("a directory");
    let sim = |args: &[&str]| {
        let mut command = Command::new(chisme_sim());
        Run::of(clean(&mut command).args(args).current_dir(empty.path()))
    };
    let written = sim(&["show", "crash-one"]).expect_success();
    let file = concat!(env!("CARGO_MANIFEST_DIR"), "/../../simulations/crashes/crash-one.toml");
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
