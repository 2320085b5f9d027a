//! A rolling deployment can tell whether this host's new program works.

use std::os::unix::net::UnixDatagram;
use std::process::Command;

use serde_json::json;

use super::fixtures::{AgentFixture, put};
use crate::harness::cli::{CHISME, chisme_json};
use crate::harness::pair::Pair;
use crate::harness::run::clean;
use crate::harness::wait::DEADLINE;
use crate::harness::{Program, until};

#[test]
fn wait_is_not_satisfied_by_another_hosts_instance() {
    let pair = Pair::new(&[]);
    let [other, this] = &pair.agents;
    put(other, "/v1/services/web", &json!({ "port": 80 }));
    this.run(&["wait", "--service", "web"]).expect_success();
    let expect_timeout = |flags: &[&str], reason: &str| {
        until(&format!("`wait` says that {reason}"), || {
            let run =
                this.run(&[&["wait", "--service", "web", "--timeout", "300ms"], flags].concat());
            assert_eq!(run.status, Some(1), "{run}");
            run.stderr.contains(reason)
        });
    };
    expect_timeout(&["--local"], "web is not registered on this node");

    put(this, "/v1/services/web", &json!({ "port": 80, "weight": 0 }));
    expect_timeout(&[], "web has the weight 0");
    put(this, "/v1/services/web", &json!({ "port": 80, "status": "starting" }));
    expect_timeout(&[], "web is starting on this node");
    this.run(&["services", "status", "web", "running"]).expect_success();
    this.run(&["wait", "--service", "web", "--local"]).expect_success();
}

#[test]
fn end_of_a_drain_or_of_maintenance_needs_a_fresh_check() {
    let fixture = AgentFixture::new();
    let agent = fixture.start(&[]);
    let works = fixture.path().join("works");
    let target = format!("exec:test -e {}", works.display());
    let check = json!({ "target": target, "interval": "24h", "timeout": "1m" });
    std::fs::write(&works, "").expect("write the file");
    put(&agent, "/v1/services/web", &json!({ "port": 80, "check": check }));
    let drain: [&[&str]; 2] =
        [&["services", "drain", "web"], &["services", "status", "web", "running"]];
    let maintenance: [&[&str]; 2] = [&["maintenance", "on"], &["maintenance", "off"]];
    until("the check passes", || fixture.has(&["web running"]));
    for [begin, end] in [drain, maintenance] {
        agent.run(begin).expect_success();
        std::fs::remove_file(&works).expect("remove the file");
        agent.run(end).expect_success();
        until("the check fails", || {
            assert!(!fixture.has(&["web running"]), "the old result was published");
            fixture.has(&["web failing"])
        });

        // A repaired program need not wait for the next interval either.
        agent.run(begin).expect_success();
        std::fs::write(&works, "").expect("write the file");
        agent.run(end).expect_success();
        until("the check passes again", || fixture.has(&["web running"]));
    }
}

/// `chisme run` in a unit with `Type=notify`.
struct Unit {
    program: Program,
    reports: UnixDatagram,
}

impl Unit {
    /// Starts a program that prints what it has inherited.
    fn start(fixture: &AgentFixture, flags: &[&str]) -> Self {
        let path = fixture.path().join("notify");
        let reports = UnixDatagram::bind(&path).expect("bind the socket");
        reports.set_read_timeout(Some(DEADLINE)).expect("set the timeout");
        let mut command = Command::new(CHISME);
        clean(&mut command).env("CHISME_RUNTIME_DIR", fixture.path()).env("NOTIFY_SOCKET", path);
        let script = "echo socket: ${NOTIFY_SOCKET:-none}; exec sleep 600";
        command.arg("run").args(flags).args(["--", "sh", "-c", script]);
        Self { program: Program::start(&mut command), reports }
    }

    /// Waits for a report that contains `text`. Fails if readiness is reported before.
    #[track_caller]
    fn expect_report(&self, text: &str) {
        loop {
            let mut report = [0; 4096];
            let len = self.reports.recv(&mut report).expect("`chisme run` reports");
            let report = String::from_utf8_lossy(&report[..len]);
            if report.contains(text) {
                return;
            }
            assert!(!report.contains("READY=1"), "ready before {text:?}");
        }
    }
}

#[test]
fn run_reports_readiness_when_its_checks_pass_even_in_maintenance() {
    let fixture = AgentFixture::new();
    let agent = fixture.start(&[]);
    agent.run(&["maintenance", "on"]).expect_success();
    let works = fixture.path().join("works");
    let check = format!("exec:test -e {}", works.display());
    let unit = Unit::start(&fixture, &["--service", "web:80", "--check", &check]);
    unit.program.expect("socket: none");
    unit.expect_report("has not passed yet (exit status: 1)");
    std::fs::write(&works, "").expect("write the file");
    unit.expect_report("READY=1");
}

#[test]
fn candidate_reports_readiness_when_it_can_vote() {
    let fixture = AgentFixture::new();
    let agent = fixture.start(&[]);
    agent.run(&["maintenance", "on"]).expect_success();
    let flags =
        ["--leader", "job", "--max-candidates", "3", "--lease", "1s", "--service", "web:80"];
    let unit = Unit::start(&fixture, &flags);
    unit.expect_report("READY=1");
    let jobs = chisme_json(fixture.path(), &["leaders", "--json"]);
    assert_eq!(jobs[0]["voters"], 1, "{jobs}");
}
