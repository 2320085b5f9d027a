//! The workspace's `default-members`, on which the README's commands rely.

use std::collections::BTreeSet;
use std::process::Command;

use serde_json::Value;

use crate::harness::Run;

/// Without `default-run`, plain `cargo run` compiles the libraries of all default members.
#[test]
fn cargo_run_builds_only_the_agent() {
    let metadata = cargo("metadata --no-deps --format-version 1");
    let workspace: Value = serde_json::from_str(&metadata).expect("JSON");
    let defaults = workspace["workspace_default_members"].as_array().expect("a list");
    let mut programs = Vec::new();
    for package in workspace["packages"].as_array().expect("a list") {
        if defaults.contains(&package["id"]) {
            programs.extend(package["default_run"].as_str());
        }
    }
    assert_eq!(programs, ["chisme"]);
}

/// The commands that replay a simulation use `--workspace`.
#[test]
#[ignore = "needs the dependencies of the whole workspace"]
fn workspace_tests_reuse_the_build_of_plain_cargo_test() {
    let plain = crates_with_features("--edges dev");
    let whole = crates_with_features("--edges dev --workspace");
    let rebuilt: Vec<_> = plain.difference(&whole).collect();
    assert!(rebuilt.is_empty(), "`--workspace` adds features to {rebuilt:#?}");
}

/// Cargo merges the features of all default members, even when it only builds the agent.
#[test]
fn no_feature_of_another_default_member_leaks_into_the_agent() {
    let alone = without_default(&crates_with_features("--package chisme-cli"));
    let merged = without_default(&crates_with_features(""));
    let changed: Vec<_> = alone.difference(&merged).collect();
    assert!(changed.is_empty(), "`cargo run` adds features to {changed:#?}");
}

/// Returns a line for each crate in a build of `packages`, with its enabled features.
fn crates_with_features(packages: &str) -> BTreeSet<String> {
    let options = "--edges normal,build --prefix none --format {p}:{f},";
    let tree = cargo(&format!("tree {packages} {options}"));
    assert!(tree.contains("\nfoca "), "{tree}");
    // `(*)` marks a repetition.
    tree.lines().map(|line| line.replace(" (*)", "")).collect()
}

/// Removes the feature `default`, which only stands for other features that are listed too.
fn without_default(crates: &BTreeSet<String>) -> BTreeSet<String> {
    crates.iter().map(|line| line.replace("default,", "")).collect()
}

/// Runs cargo in the repository root, and returns its output.
fn cargo(arguments: &str) -> String {
    let mut cargo = Command::new(env!("CARGO"));
    cargo.current_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/../.."));
    cargo.args(arguments.split_whitespace()).args(["--offline", "--color=never"]);
    Run::of(&mut cargo).expect_success()
}
