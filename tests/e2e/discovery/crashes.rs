//! Tests what remains of a service when its program ends under `chisme run`.

use std::fs;
use std::net::UdpSocket;

use rustix::process::Signal;

use super::fixtures::AgentFixture;
use crate::harness::loopback::Loopback;
use crate::harness::{Agent, Program, Spec, cli, until};

const SERVICE: [&str; 4] = ["--service", "web:80", "--check", "exec:true"];

fn start_agent(loopback: &Loopback) -> Agent {
    Spec::named("n1").no_seeds().bind(&loopback.at(1)).start_ready()
}

fn run(agent: &Agent, flags: &[&str], script: &str) -> Program {
    let command = ["--drain", "0s", "--", "sh", "-c", script];
    cli::start(agent.dir(), &[&["run"], flags, &command].concat())
}

/// Returns the status and reason of each instance.
fn listed(agent: &Agent) -> Vec<String> {
    let rows = cli::chisme_json(agent.dir(), &["services", "--json"]);
    let mut lines = Vec::new();
    for row in rows.as_array().expect("a list") {
        let [status, reason] = ["status", "reason"].map(|key| row["service"][key].as_str());
        lines.push(format!("{}: {}", status.expect("a status"), reason.unwrap_or_default()));
    }
    lines
}

#[test]
fn only_a_crash_leaves_the_service_listed() {
    let loopback = Loopback::new();
    let agent = start_agent(&loopback);
    run(&agent, &SERVICE, "exit 3").expect_end();
    assert_eq!(listed(&agent), ["failing: the program has exited with status 3"]);
    run(&agent, &SERVICE, "kill -9 $$").expect_end();
    assert_eq!(listed(&agent), ["failing: the program has ended with status 137 (SIGKILL)"]);

    for signal in [Signal::TERM, Signal::USR1] {
        let mut stopped = run(&agent, &SERVICE, "exec sleep 600");
        until("the service runs", || listed(&agent) == ["running: "]);
        stopped.signal(signal);
        assert_eq!(stopped.expect_end(), Some(128 + signal.as_raw()));
        assert!(listed(&agent).is_empty(), "{signal:?}");
    }

    let mut finished =
        run(&agent, &SERVICE, "trap 'exit 0' USR1; echo waiting; while :; do sleep 0.1; done");
    finished.expect("waiting");
    until("the service runs", || listed(&agent) == ["running: "]);
    finished.signal(Signal::USR1);
    assert_eq!(finished.expect_end(), Some(0));
    assert!(listed(&agent).is_empty());
}

fn stop_agent_and_then_its_program(fixture: &AgentFixture) {
    let mut agent = fixture.start(&[]);
    let mut stopped = run(&agent, &SERVICE, "exec sleep 600");
    until("the service runs", || listed(&agent) == ["running: "]);
    agent.leave();
    stopped.signal(Signal::TERM);
    stopped.expect_end();
}

#[test]
fn program_that_is_stopped_while_its_agent_is_away_leaves_no_entry() {
    let fixture = AgentFixture::new();
    stop_agent_and_then_its_program(&fixture);
    assert!(listed(&fixture.start(&[])).is_empty());
}

#[test]
fn next_agent_removes_the_note_of_an_ended_lease() {
    let fixture = AgentFixture::new();
    let count_notes = || {
        let files = fs::read_dir(fixture.path()).expect("list the directory").flatten();
        files.filter(|file| file.file_name().to_string_lossy().contains(".ended-")).count()
    };
    stop_agent_and_then_its_program(&fixture);
    assert_eq!(count_notes(), 1);

    let _agent = fixture.start(&[]);
    assert_eq!(count_notes(), 0);
}

#[test]
fn stopped_program_leaves_no_entry_although_its_agent_fails_to_start_once() {
    let fixture = AgentFixture::new();
    stop_agent_and_then_its_program(&fixture);

    let address = fixture.loopback.at(2);
    let _taken = UdpSocket::bind(&address).expect("bind the socket");
    let failed = Spec::named("n1").bind(&address).no_seeds().runtime_dir(fixture.path()).run();
    assert!(!failed.succeeded() && failed.stderr.contains(&address), "{failed}");
    assert!(listed(&fixture.start(&[])).is_empty());
}

#[test]
#[ignore = "slow: waits for a lease"]
fn killed_command_leaves_the_service_listed_but_does_not_delay_a_wait() {
    let loopback = Loopback::new();
    let agent = start_agent(&loopback);
    agent.run(&["services", "register", "web", "--id", "other", "--port", "81"]).expect_success();
    let killed = run(&agent, &SERVICE, "exec sleep 600");
    until("both run", || listed(&agent) == ["running: "; 2]);
    killed.signal(Signal::KILL);
    until("the lease expires", || listed(&agent).concat().contains("`chisme run` is gone"));
    agent.run(&["wait", "--service", "web", "--local"]).expect_success();
}

#[test]
fn crashed_leader_is_listed_until_its_node_stands_again() {
    let loopback = Loopback::new();
    let agent = start_agent(&loopback);
    let leader = [&SERVICE[..], &["--leader", "job", "--allow-split-brain", "--lease", "1s"]];
    run(&agent, &leader.concat(), "exit 3").expect_end();
    assert_eq!(listed(&agent), ["failing: the program has exited with status 3"]);

    let _candidate = run(&agent, &["--leader", "job", "--max-candidates", "3"], "true");
    until("the entry ends", || listed(&agent).is_empty());
}

#[test]
fn instances_tells_an_outage_from_a_misspelt_name() {
    let loopback = Loopback::new();
    let agent = start_agent(&loopback);
    run(&agent, &SERVICE, "exit 3").expect_end();
    for (name, text) in [("web", "of 1 registered"), ("wbe", "did you mean web?")] {
        let run = agent.run(&["instances", name]);
        assert!(run.status == Some(1) && run.stderr.contains(text), "{run}");
    }
}
