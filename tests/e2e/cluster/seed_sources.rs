//! Seeds from a file and from a command.

use std::fs;

use super::readiness::readiness;
use crate::harness::http::Api;
use crate::harness::{Agent, Loopback, Spec, temp_dir, until};

fn start(loopback: &Loopback, host: u8, seed: &str) -> Agent {
    Spec::named(&format!("n{host}")).bind(&loopback.at(host)).seeds(&[seed]).start_ready()
}

fn expect_failure(agent: &Agent, reason: &str) {
    until("the status has the reason", || agent.run(&["status"]).stdout.contains(reason));
    assert!(!readiness(agent).0);
}

#[test]
fn agent_waits_for_its_seed_file() {
    let (loopback, dir) = (Loopback::new(), temp_dir());
    let path = dir.path().join("seeds");
    let first = start(&loopback, 1, "none");
    let second = start(&loopback, 2, &format!("file:{}", path.display()));
    expect_failure(&second, "No such file");
    fs::write(&path, "# a comment\npassword=hunter2\n").expect("write the file");
    expect_failure(&second, "line 2 is not a seed");
    assert!(!second.status().to_string().contains("hunter2"));
    fs::write(&path, format!("# the first agent\n{}\n", loopback.at(1))).expect("write the file");
    second.expect_view(&[&first.name]);
}

#[test]
#[ignore = "slow: waits for real timeouts"]
fn command_registers_its_node_without_the_cookie_and_is_throttled() {
    let (loopback, dir) = (Loopback::new(), temp_dir());
    let command = format!(
        "exec:cd {}; echo $(date +%s),$CHISME_COOKIE >>$CHISME_NODE_NAME; \
         echo $CHISME_NODE_ADDRESS >>nodes; cat nodes",
        dir.path().display()
    );
    let [first, second] = [1, 2].map(|host| start(&loopback, host, &command));
    first.expect_view(&[&second.name]);
    let runs = || fs::read_to_string(dir.path().join(&*first.name)).unwrap_or_default();
    until("the command has run again", || {
        first.run(&["refresh"]).expect_success();
        runs().lines().count() >= 2
    });
    let mut times = Vec::new();
    for line in runs().lines() {
        times.push(line.strip_suffix(',').expect("no cookie").parse::<u64>().expect("a time"));
    }
    assert!(times[1] - times[0] >= 15, "{times:?}");
}

#[test]
#[ignore = "slow: waits for real timeouts"]
fn failing_command_is_reported_and_is_not_an_empty_list() {
    let loopback = Loopback::new();
    let commands = [
        ("exec:echo throttled >&2; exit 3", "(exit status: 3): throttled"),
        ("exec:yes 10.0.0.1", "more than 65536 bytes"),
        ("exec:sleep 600", "killed after 20s"),
    ];
    let mut agents = Vec::new();
    for (host, (command, reason)) in (1..).zip(commands) {
        agents.push((start(&loopback, host, command), reason));
    }
    for (agent, reason) in &agents {
        expect_failure(agent, reason);
    }
    let without_seeds = start(&loopback, 4, "exec:true");
    until("empty output means that the node is the first", || readiness(&without_seeds).0);
}

#[test]
fn api_refuses_files_and_commands() {
    let loopback = Loopback::new();
    let agent = start(&loopback, 1, "none");
    for peer in ["exec:id", "file:/etc/hosts"] {
        let body = format!(r#"{{"peer": "{peer}"}}"#);
        let answer = Api::of(agent.dir()).send("POST", "/v1/connect", "", &body);
        assert!(answer.status >= 400 && answer.json()["error"].to_string().contains("not a seed"));
    }
}

#[test]
fn command_may_leave_a_process_running() {
    let loopback = Loopback::new();
    let dir = temp_dir();
    let first = start(&loopback, 1, "none");
    // The background process writes to the command's stderr until the directory is removed.
    let command = format!(
        "exec:while echo alive >&2 && touch {}/alive; do sleep 0.1; done & echo {}",
        dir.path().display(),
        loopback.at(1)
    );
    let second = start(&loopback, 2, &command);
    second.expect_view(&[&first.name]);
    for _ in 0..3 {
        until("the process still runs", || fs::remove_file(dir.path().join("alive")).is_ok());
    }
}
