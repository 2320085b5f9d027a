//! Runs real agents against `interop/member.py`, an independent implementation written from
//! protocol.md alone.

use std::path::Path;
use std::process::Command;

use rustix::process::Signal;
use serde_json::{Value, json};

use crate::harness::cli::{self, chisme_json};
use crate::harness::{Agent, Loopback, Program, Run, Spec, until};

const NAME: &str = "py@chisme.test";

fn start_member(bind: &str, seed: &str, more: &[&str]) -> Program {
    let script = concat!(env!("CARGO_MANIFEST_DIR"), "/../../tests/e2e/interop/member.py");
    let mut python = Command::new("python3");
    python.args(["-B", script, "--name", NAME, "--cookie", "a cookie that only the tests know"]);
    Program::start(python.args(["--bind", bind, "--connect", seed]).args(more))
}

/// Returns the Python member as an agent sees it, or null if the agent does not know it.
fn seen(agent: &Agent) -> Value {
    let members = chisme_json(agent.dir(), &["members", "--json"]);
    let members = members.as_array().expect("a list");
    members.iter().find(|member| member["name"] == NAME).cloned().unwrap_or_default()
}

/// Returns a string that spans more than three fragments, each with different content.
fn long_text() -> String {
    let numbers: Vec<_> = (0..1000).map(|number| number.to_string()).collect();
    numbers.join("-")
}

#[test]
#[ignore = "needs python3"]
fn python_implementation_computes_the_golden_vectors() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
    let mut python = Command::new("python3");
    python.arg(root.join("tests/e2e/interop/envelope.py"));
    for part in ["", "_detector", "_lease", "_sync", "_transfer"] {
        python.arg(root.join(format!("crates/chisme-proto/src/wire/tests/golden{part}.txt")));
    }
    let checked = Run::of(&mut python).expect_success();
    assert!(checked.trim().parse::<usize>().expect("a count") > 60, "{checked} vectors");
}

#[test]
#[ignore = "needs python3"]
fn python_implementation_joins_real_agents() {
    let loopback = Loopback::new();
    let one = Spec::named("n1").no_seeds().bind(&loopback.at(1)).start_ready();
    let two = Spec::named("n2").seeds(&[&loopback.at(1)]).bind(&loopback.at(2));
    let mut two = two.start_ready();
    let python = start_member(&loopback.at(3), &loopback.at(1), &[]);
    one.expect_view(&[&two.name, NAME]);
    two.expect_view(&[&one.name, NAME]);
    python.expect("up n1@chisme.test");
    python.expect("up n2@chisme.test");

    python.signal(Signal::STOP);
    until("an agent suspects the stopped member", || seen(&one)["state"] == "suspect");
    python.signal(Signal::CONT);
    python.expect("refuted ");
    until("the suspicion is refuted", || seen(&one)["state"] == "alive");
    assert_eq!(one.count("down", NAME), 0);

    two.kill();
    python.expect("down n2@chisme.test");

    python.signal(Signal::TERM);
    until("the member has left", || !one.view().contains(NAME));
    assert_eq!(seen(&one)["state"], "left");
}

#[test]
#[ignore = "needs python3"]
fn python_implementation_exchanges_records() {
    let loopback = Loopback::new();
    let long = long_text();
    let one = Spec::named("n1").no_seeds().bind(&loopback.at(1)).start_ready();
    // Register before the Python member joins, so that it must fetch the record instead of
    // receiving a broadcast.
    one.run(&["services", "register", "web", "--port", "80", "--version", "2"]).expect_success();

    let python = start_member(&loopback.at(2), &loopback.at(1), &["--tag", "note", &long]);
    until("the agent has the record", || seen(&one)["tags"] == json!({ "note": long }));
    python.expect("record n1@chisme.test {} [('web', '2', 80, 1, 1, {})]");

    for value in ["short", &long] {
        one.run(&["tags", "set", &format!("note={value}")]).expect_success();
        python.expect(&format!("record n1@chisme.test {{'note': '{value}'}}"));
    }

    // The record is now large, so a small change is sent as a delta.
    one.run(&["tags", "set", "zone=a"]).expect_success();
    python.expect("delta n1@chisme.test");
    python.expect(&format!("record n1@chisme.test {{'note': '{long}', 'zone': 'a'}}"));
}

#[test]
#[ignore = "needs python3"]
fn python_implementation_exchanges_messages() {
    let loopback = Loopback::new();
    let long = long_text();
    let one = Spec::named("n1").no_seeds().bind(&loopback.at(1)).start_ready();
    let subscriber = cli::start(one.dir(), &["subscribe", "notes", "--json"]);
    until("the subscriber is connected", || {
        one.run(&["publish", "notes", "ready"]).expect_success();
        subscriber.lines().iter().any(|line| line.contains("\"data\":\"ready\""))
    });

    let publish = ["--publish", "notes", "short", "--publish", "notes", &long];
    let python = start_member(&loopback.at(2), &loopback.at(1), &publish);
    for data in ["short", &long] {
        let line = subscriber.expect(&format!("\"data\":\"{data}\""));
        assert!(line.contains(NAME), "{line}");
    }

    for data in ["short", &long] {
        one.run(&["publish", "notes", data]).expect_success();
        python.expect(&format!("message n1@chisme.test 'notes' '{data}'"));
    }
}
