//! The workspace's `default-members`, on which the README's commands rely.

use std::collections::BTreeSet;
use std::process::Command;

use serde_json::{Value, json};

use crate::harness::Run;

/// Plain `cargo run` fails if the default members contain more than one binary.
#[test]
fn cargo_run_finds_one_program() {
    let metadata = cargo("metadata --no-deps --format-version 1");
    let workspace: Value = serde_json::from_str(&metadata).expect("JSON");
    let defaults = workspace["workspace_default_members"].as_array().expect("a list");
    let mut programs = Vec::new();
    for package in workspace["packages"].as_array().expect("a list") {
        for target in package["targets"].as_array().expect("a list") {
            if defaults.contains(&package["id"]) && target["kind"] == json!(["bin"]) {
                programs.push(&target["name"]);
            }
        }
    }
    assert_eq!(programs, ["chisme"]);
}

/// Cargo merges the features of all default members, even when it only builds the agent.
#[test]
fn no_feature_of_another_default_member_leaks_into_the_agent() {
    let alone = crates_with_features("--package chisme-cli");
    let merged = crates_with_features("");
    assert!(alone.iter().any(|line| line.starts_with("foca ")), "{alone:?}");
    let changed: Vec<_> = alone.difference(&merged).collect();
    assert!(changed.is_empty(), "`cargo run` adds features to {changed:#?}");
}

/// Returns a line for each crate in a build of `packages`, with its enabled features.
fn crates_with_features(packages: &str) -> BTreeSet<String> {
    let options = "--edges normal,build --prefix none --format {p}:{f},";
    let tree = cargo(&format!("tree {packages} {options}"));
    // `default` only stands for other features, which are listed too. `(*)` marks a repetition.
    tree.lines().map(|line| line.replace("default,", "").replace(" (*)", "")).collect()
}

/// Runs cargo in the repository root, and returns its output.
fn cargo(arguments: &str) -> String {
    let mut cargo = Command::new(env!("CARGO"));
    cargo.current_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/../.."));
    cargo.args(arguments.split_whitespace()).args(["--offline", "--color=never"]);
    Run::of(&mut cargo).expect_success()
}
