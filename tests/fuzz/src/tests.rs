//! Checks, without libFuzzer, that the `node` fuzz target can reach every handler.

use arbitrary::Unstructured;

use super::*;

/// The number of random inputs.
const INPUTS: u32 = 200;

/// Generates a deterministic pseudo-random sequence of steps.
fn random_steps(seed: u32) -> Vec<Step> {
    let mut bytes = Vec::new();
    for block in 0..40 {
        bytes.extend(Sha256::digest(format!("{seed} {block}")));
    }
    let mut input = Unstructured::new(&bytes);
    let mut steps = Vec::new();
    while !input.is_empty() {
        steps.push(input.arbitrary().expect("any bytes decode to a step"));
    }
    steps
}

/// Parses an enum's variant names from its source code. A `match` cannot detect new variants,
/// because the enums are `#[non_exhaustive]`.
fn variants<'a>(source: &'a str, declaration: &str) -> Vec<&'a str> {
    let (_, rest) = source.split_once(declaration).expect("the enum is in this file");
    let (body, _) = rest.split_once("\n}").expect("the enum has a closing brace");
    let mut names = Vec::new();
    for line in body.lines().filter_map(|line| line.strip_prefix("    ")) {
        if line.starts_with(char::is_uppercase) {
            names.push(first_word(line));
        }
    }
    assert!(names.len() > 1, "{declaration} has variants");
    names
}

#[test]
#[ignore = "slow: many random cases"]
fn node_target_reaches_every_kind_command_and_input() {
    let mut coverage = Coverage::default();
    for seed in 0..INPUTS {
        println!("input {seed}");
        let mut member = Member::start();
        member.coverage = Some(coverage);
        member.run_steps(&random_steps(seed));
        coverage = member.coverage.expect("coverage is enabled");
    }

    for kind in Kind::ALL {
        assert!(coverage.kinds.contains(kind), "no datagram of kind {kind} reached its handler");
    }
    let commands = include_str!("../../../crates/chisme-proto/src/io/command.rs");
    for command in variants(commands, "pub enum Command {") {
        assert!(coverage.commands.contains(command), "add Command::{command} to `FuzzCommand`");
    }
    let inputs = include_str!("../../../crates/chisme-proto/src/io/input.rs");
    for input in variants(inputs, "pub enum Input<'a> {") {
        assert!(coverage.inputs.contains(input), "add Input::{input} to `Step`");
    }
    assert!(coverage.has_delivered, "no message of another member was delivered");
}
