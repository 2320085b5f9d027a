//! A reboot keeps what the operator has decided.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::Command;

use serde_json::{Value, json};

use super::fixtures::{AgentFixture, put};
use crate::harness::cli::{CHISME, chisme_json};
use crate::harness::run::clean;
use crate::harness::{Agent, Loopback, Program, Spec, chisme, temp_dir, until};

fn data_dir(path: &Path) -> [&str; 2] {
    ["--data-dir", path.to_str().expect("valid UTF-8")]
}

/// Kills the agent, and starts it again with an empty runtime directory.
fn reboot(mut agent: Agent) -> Agent {
    agent.kill();
    fs::remove_dir_all(agent.dir()).expect("remove the directory");
    agent.spec().start_ready()
}

#[test]
fn reboot_keeps_decisions_and_discards_results_and_leases() {
    let fixture = AgentFixture::new();
    let disk = temp_dir();
    let works = disk.path().join("works");
    fs::write(&works, "").expect("write the file");
    let mut agent = fixture.start(&data_dir(&disk.path().join("lib/chisme")));
    // With this `fall`, only the reboot can take the service out.
    let check = json!({ "target": format!("exec:test -e {}", works.display()), "fall": 1000 });
    put(&agent, "/v1/services/db", &json!({ "port": 1, "check": check }));
    put(&agent, "/v1/services/leased", &json!({ "port": 2, "ttl": "1h" }));
    put(&agent, "/v1/services/mail", &json!({ "port": 3 }));
    let job = json!({ "Name": "job", "Port": 4, "Check": { "TTL": "1h", "Status": "passing" } });
    put(&agent, "/v1/agent/service/register", &job);
    agent.run(&["services", "drain", "mail"]).expect_success();
    let before = ["db running", "job running", "leased running", "mail draining"];
    until("the check passes", || fixture.has(&before));
    agent.run(&["tags", "set", "rack=b7"]).expect_success();

    fs::remove_file(&works).expect("remove the file");
    agent.kill();
    agent = agent.spec().start_ready();
    assert_eq!(fixture.services(), before, "a restart is no reboot");

    agent = reboot(agent);
    assert_eq!(fixture.services(), ["db starting", "job failing", "mail draining"]);
    assert_eq!(agent.run(&["tags"]).expect_success(), "rack=b7\n");
    fs::write(&works, "").expect("write the file");
    put(&agent, "/v1/agent/check/pass/service:job", &Value::Null);
    until("the checks pass again", || fixture.has(&["db running", "job running", "mail draining"]));

    agent.run(&["maintenance", "on", "--reason", "kernel & disk"]).expect_success();
    agent = reboot(agent);
    assert_eq!(fixture.services(), ["db paused", "job paused", "mail draining"]);
    assert_eq!(agent.status()["maintenance"], "kernel & disk");
    agent.expect_log(&["the service db is paused: the node is in maintenance: kernel & disk"]);
    agent.run(&["maintenance", "off"]).expect_success();
    until("db is back", || fixture.has(&["db running", "job failing", "mail draining"]));
}

#[test]
fn latest_state_moves_into_the_data_directory() {
    let fixture = AgentFixture::new();
    let disk = temp_dir();
    let mut agent = fixture.start(&data_dir(disk.path()));
    put(&agent, "/v1/services/older", &json!({ "port": 2 }));
    agent.leave();
    agent = fixture.start(&[]);
    put(&agent, "/v1/services/db", &json!({ "port": 1 }));
    agent.leave();
    agent.expect_log(&["the service db is withdrawn"]);
    agent = fixture.start(&data_dir(disk.path()));
    assert_eq!(fixture.services(), ["db running"]);
    assert!(agent.status()["notices"].to_string().contains("did not save to the data directory"));

    agent.run(&["services", "deregister", "db"]).expect_success();
    agent.leave();
    let _agent = agent.spec().start_ready();
    assert_eq!(fixture.services(), [""; 0], "the old file is gone");
}

#[test]
fn maintenance_survives_a_restart_while_the_data_directory_fails() {
    let fixture = AgentFixture::new();
    let disk = temp_dir();
    let mut agent = fixture.start(&data_dir(disk.path()));
    put(&agent, "/v1/services/db", &json!({ "port": 1 }));
    // A directory in place of the temporary file stops even root from writing.
    let blocker = disk.path().join("n1@chisme.test.state.new");
    fs::create_dir(&blocker).expect("create the directory");
    assert!(agent.run(&["maintenance", "on"]).stderr.contains("has taken effect"));

    agent.kill();
    agent = agent.spec().start_ready();
    assert_eq!(fixture.services(), ["db paused"]);
    until("the disk is a problem", || agent.status()["problems"] != json!([]));
    fs::remove_dir(&blocker).expect("remove the directory");
    until("the state is saved", || agent.status()["problems"] == json!([]));
    let _agent = reboot(agent);
    assert_eq!(fixture.services(), ["db paused"]);
}

#[test]
fn state_belongs_to_one_name_and_one_agent() {
    let fixture = AgentFixture::new();
    let disk = temp_dir();
    let mut first = fixture.start(&data_dir(disk.path()));
    first.run(&["tags", "set", "rack=b7"]).expect_success();
    let [twin, renamed] = ["n1", "n2"].map(|name| {
        Spec::named(name).no_seeds().bind(&fixture.loopback.at(2)).args(&data_dir(disk.path()))
    });
    let refused = twin.run();
    assert!(refused.stderr.contains("uses the data directory"), "{refused}");

    first.leave();
    // The notice must outlast a start that is cut short.
    drop(renamed.start_ready());
    let renamed = renamed.start_ready();
    assert_eq!(renamed.run(&["tags"]).expect_success(), "");
    assert!(renamed.status()["notices"].to_string().contains("n1@chisme.test.state.saved"));
}

#[test]
fn restored_file_from_before_a_reboot_discards_results_and_leases() {
    let fixture = AgentFixture::new();
    let disk = temp_dir();
    let mut agent = fixture.start(&data_dir(disk.path()));
    put(&agent, "/v1/services/leased", &json!({ "port": 2, "ttl": "1h" }));
    let job = json!({ "Name": "job", "Port": 4, "Check": { "TTL": "1h", "Status": "passing" } });
    put(&agent, "/v1/agent/service/register", &job);
    let file = disk.path().join("n1@chisme.test.state.saved");
    let backup = fs::read(&file).expect("read the file");

    agent = reboot(agent);
    agent.leave();
    fs::write(&file, backup).expect("write the file");
    let _agent = agent.spec().start_ready();
    assert_eq!(fixture.services(), ["job failing"]);
}

#[test]
fn maintenance_that_ends_while_the_data_directory_fails_stays_off() {
    let fixture = AgentFixture::new();
    let disk = temp_dir();
    let mut agent = fixture.start(&data_dir(disk.path()));
    // A directory in place of the state file can be neither replaced nor removed.
    agent.run(&["tags", "set", "rack=b7"]).expect_success();
    let file = disk.path().join("n1@chisme.test.state.saved");
    fs::remove_file(&file).and_then(|()| fs::create_dir(&file)).expect("replace the file");
    for change in [&["maintenance", "on"][..], &["tags", "unset", "rack"], &["maintenance", "off"]]
    {
        assert!(agent.run(change).stderr.contains("has taken effect"), "{change:?}");
    }

    agent.kill();
    fs::remove_dir(&file).expect("remove the directory");
    assert_eq!(agent.spec().start_ready().status()["maintenance"], Value::Null);
}

#[test]
fn data_directory_that_others_can_write_is_refused() {
    let disk = temp_dir();
    fs::set_permissions(disk.path(), Permissions::from_mode(0o777)).expect("set permissions");
    let refused = Spec::named("n1").no_seeds().args(&data_dir(disk.path())).run();
    assert!(refused.stderr.contains("chmod 700"), "{refused}");
}

/// An agent without `--runtime-dir` and `--data-dir`, on a host that has just booted.
struct Booted {
    program: Program,
    session_dir: tempfile::TempDir,
}

impl Booted {
    fn start(loopback: &Loopback, home: &Path) -> Self {
        let session_dir = temp_dir();
        let mut command = Command::new(CHISME);
        clean(&mut command).env("HOME", home).env("XDG_RUNTIME_DIR", session_dir.path());
        command.env("CHISME_COOKIE", "c0".repeat(32));
        command.args([
            "agent",
            "--name=n1@chisme.test",
            "--connect=none",
            "--bind",
            &loopback.at(1),
        ]);
        let booted = Self { program: Program::start(&mut command), session_dir };
        until("the agent responds", || chisme(&booted.dir(), &["status"]).succeeded());
        booted
    }

    fn dir(&self) -> std::path::PathBuf {
        self.session_dir.path().join("chisme")
    }

    fn status(&self) -> Value {
        chisme_json(&self.dir(), &["status", "--json"])
    }

    fn begin_maintenance(&self) {
        chisme(&self.dir(), &["maintenance", "on", "--reason", "disk"]).expect_success();
    }
}

#[test]
fn default_data_directory_survives_a_reboot_and_goes_with_a_leave() {
    let (loopback, home) = (Loopback::new(), temp_dir());
    Booted::start(&loopback, home.path()).begin_maintenance();
    let mut booted = Booted::start(&loopback, home.path());
    assert_eq!(booted.status()["maintenance"], "disk");

    let folder = home.path().join(".local/state/chisme/n1@chisme.test");
    assert!(folder.exists());
    chisme(&booted.dir(), &["leave"]).expect_success();
    assert!(!folder.exists());
    assert_eq!((booted.program.expect_end(), folder.exists()), (Some(0), false));
}

#[test]
fn unusable_default_data_directory_is_only_a_problem() {
    let (loopback, home) = (Loopback::new(), temp_dir());
    let booted = Booted::start(&loopback, home.path());
    let expect_problem = |booted: Booted| {
        booted.begin_maintenance();
        let status = booted.status();
        assert!(status["problems"].to_string().contains("survive a reboot"), "{status}");
    };
    fs::remove_dir_all(home.path().join(".local")).expect("remove the directory");
    fs::write(home.path().join(".local"), "").expect("write the file");
    expect_problem(booted);
    expect_problem(Booted::start(&loopback, home.path()));
    expect_problem(Booted::start(&loopback, Path::new("/nonexistent")));
}
