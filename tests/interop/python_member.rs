//! A second implementation of the protocol in a cluster with real agents: `interop/member.py`,
//! written from PROTOCOL.md without knowledge of the Rust code.

use std::process::Command;

use rustix::process::Signal;
use tempfile::TempDir;

use crate::harness::cli::Follower;
use crate::harness::{Agent, Loopback, Program, Spec, chisme, needs, until};

const NAME: &str = "py@chisme.test";

fn start_member(bind: &str, seed: &str, more: &[&str]) -> Program {
    let script = concat!(env!("CARGO_MANIFEST_DIR"), "/../../tests/interop/member.py");
    let mut python = Command::new("python3");
    python.args([script, "--name", NAME, "--cookie", "a cookie that only the tests know"]);
    Program::start(python.args(["--bind", bind, "--connect", seed]).args(more))
}

/// Returns the status of the Python member in the view of an agent.
fn state(agent: &Agent) -> String {
    let members = agent.run(&["members", "--json"]).expect_success();
    let members: serde_json::Value = serde_json::from_str(&members).expect("JSON");
    let members = members.as_array().expect("a list");
    let member = members.iter().find(|member| member["name"] == NAME);
    member.and_then(|member| member["state"].as_str()).unwrap_or("unknown").to_owned()
}

#[test]
fn python_implementation_joins_real_agents() {
    if needs::tool("python3").is_none() {
        return;
    }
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
    until("an agent suspects the stopped member", || state(&one) == "suspect");
    python.signal(Signal::CONT);
    python.expect("refuted ");
    until("the suspicion is refuted", || state(&one) == "alive");
    assert_eq!(one.count("down", NAME), 0);

    two.crash();
    python.expect("down n2@chisme.test");

    python.signal(Signal::TERM);
    until("the member has left", || !one.view().contains(NAME));
    assert_eq!(state(&one), "left");
}

#[test]
fn python_implementation_exchanges_messages() {
    if needs::tool("python3").is_none() {
        return;
    }
    let loopback = Loopback::new();
    let dir = TempDir::new().expect("a runtime directory");
    let one = Spec::named("n1").no_seeds().bind(&loopback.at(1));
    let _one = one.runtime_dir(dir.path()).start_ready();
    chisme(dir.path(), &["publish", "--latest", "notes", "latest"]).expect_success();
    let mut lines = Follower::start(dir.path(), &["subscribe", "notes", "--json"]);
    lines.expect(&["\"data\":\"latest\""]);

    let publish = ["--publish", "notes", "from Python"];
    let python = start_member(&loopback.at(2), &loopback.at(1), &publish);
    lines.expect(&["\"message\"", NAME, "\"data\":\"from Python\""]);
    python.expect("message n1@chisme.test 'notes' 'latest'");

    for data in ["short", &"long ".repeat(1000)] {
        chisme(dir.path(), &["publish", "notes", data]).expect_success();
        python.expect(&format!("message n1@chisme.test 'notes' '{data}'"));
    }
}
