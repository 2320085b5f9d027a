//! Agents, a web server and query helpers for the discovery tests.

use std::net::SocketAddr;
use std::path::Path;
use std::process::Command;

use serde_json::{Value, json};

use crate::harness::cli::chisme_json;
use crate::harness::http::Api;
use crate::harness::system::find_program;
use crate::harness::{Agent, Loopback, Run, Spec, temp_dir};

/// The ports and runtime directory for one agent, kept across agent restarts.
pub(crate) struct AgentFixture {
    pub(crate) loopback: Loopback,
    pub(crate) dir: tempfile::TempDir,
}

impl AgentFixture {
    pub(crate) fn new() -> Self {
        Self { loopback: Loopback::new(), dir: temp_dir() }
    }

    pub(crate) fn path(&self) -> &Path {
        self.dir.path()
    }

    pub(crate) fn start(&self, more: &[&str]) -> Agent {
        let spec = Spec::named("n1").bind(&self.loopback.at(1)).no_seeds();
        spec.runtime_dir(self.path()).args(more).start_ready()
    }

    /// Deletes the runtime directory of a running agent in one step. Deleting it file by file would
    /// fail if the agent saved its state in between.
    pub(crate) fn delete_runtime_dir(&self) {
        let trash = temp_dir();
        std::fs::rename(self.path(), trash.path().join("deleted")).expect("move the directory");
    }

    /// Returns the agent's services, each formatted as `NAME STATUS [VERSION]`.
    pub(crate) fn services(&self) -> Vec<String> {
        let rows = chisme_json(self.path(), &["services", "--json"]);
        let rows = rows.as_array().expect("a list").iter();
        let text = |value: &Value| value.as_str().expect("a string").to_owned();
        let line = |row: &Value| {
            let service = &row["service"];
            [&service["name"], &service["status"], &service["version"]].map(text).join(" ")
        };
        rows.map(|row| line(row).trim_end().to_owned()).collect()
    }

    pub(crate) fn has(&self, services: &[&str]) -> bool {
        self.services() == services
    }
}

/// Returns the command line for a Python web server on `127.0.0.1:port`.
pub(crate) fn web(port: &str) -> [&str; 6] {
    find_program(&["python3"]);
    ["python3", "-m", "http.server", "--bind", "127.0.0.1", port]
}

/// Starts agents that serve their API over TCP. Each registers its API as the service `agent`.
pub(crate) fn agents(loopback: &Loopback, count: u8) -> Vec<Agent> {
    let mut agents = Vec::new();
    for number in 1..=count {
        let http = loopback.http(number).to_string();
        let spec = Spec::named(&format!("n{number}")).bind(&loopback.at(number));
        agents.push(spec.seeds(&[&loopback.at(1)]).args(&["--http", &http]).start());
    }
    for (number, agent) in (1..).zip(&mut agents) {
        agent.expect_ready();
        put(agent, "/v1/services/agent", &json!({ "port": loopback.http(number).port() }));
    }
    agents
}

#[track_caller]
pub(crate) fn put(agent: &Agent, path: &str, body: &Value) {
    let answer = Api::of(agent.dir()).send("PUT", path, "", &body.to_string());
    assert_eq!(answer.status, 200, "{answer:?}");
}

/// Queries `server` with `dig` and returns the response code and the sorted record data.
#[track_caller]
pub(crate) fn resolve(server: SocketAddr, name: &str, kind: &str) -> (String, Vec<String>) {
    let mut command = Command::new("dig");
    command.args([&format!("@{}", server.ip()), "-p", &server.port().to_string()]);
    command.args(["+noall", "+comments", "+answer"]);
    let output = Run::of(command.args([&format!("{name}.chisme.internal"), kind])).expect_success();
    let code = output.split("status: ").nth(1).and_then(|rest| rest.split(',').next());
    let mut answers = Vec::new();
    for line in output.lines().filter(|line| !line.is_empty() && !line.starts_with(';')) {
        answers.push(line.split_whitespace().skip(4).collect::<Vec<_>>().join(" "));
    }
    answers.sort();
    (code.expect("a response").to_owned(), answers)
}

/// Queries `/v1/health/service` and returns each instance's id and whether all its checks pass.
#[track_caller]
pub(crate) fn health(api: &Api, path: &str) -> Vec<(String, bool)> {
    let rows = api.get(&format!("/v1/health/service/{path}")).json();
    let mut instances = Vec::new();
    for row in rows.as_array().into_iter().flatten() {
        let checks = row["Checks"].as_array().expect("a list");
        let passes = checks.iter().all(|check| check["Status"] == "passing");
        instances.push((row["Service"]["ID"].as_str().expect("an id").to_owned(), passes));
    }
    instances.sort();
    instances
}
