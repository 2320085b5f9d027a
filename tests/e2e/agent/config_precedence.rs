//! The precedence of flags, environment variables and the configuration file.

use std::process::Command;

use crate::harness::cli::CHISME;
use crate::harness::run::clean;
use crate::harness::{Agent, Loopback, Run, Spec, temp_dir, write_private as write};

fn name(agent: &Agent) -> String {
    agent.status()["name"].as_str().expect("a name").to_owned()
}

#[test]
fn flag_overrides_environment_and_file() {
    let loopback = Loopback::new();
    let dir = temp_dir();
    let path = dir.path().join("chisme.toml");
    let at = loopback.at(1);
    let keys = format!(
        "name = 'file@chisme.test'\nconnect = ['none']\nbind = ['{at}']\ncookie = 'only in this file'\n"
    );
    write(&path, &keys);
    let with_file = Spec::plain("?").args(&["--config", path.to_str().expect("valid UTF-8")]);
    assert_eq!(name(&with_file.start_ready()), "file@chisme.test");
    let with_env = with_file.env("CHISME_NAME", "env@chisme.test");
    assert_eq!(name(&with_env.start_ready()), "env@chisme.test");
    let with_flag = with_env.args(&["--name", "flag@chisme.test"]);
    assert_eq!(name(&with_flag.start_ready()), "flag@chisme.test");
}

#[test]
fn empty_variable_counts_as_unset() {
    let loopback = Loopback::new();
    let mut spec = Spec::named("n1").no_seeds().bind(&loopback.at(1));
    for key in [
        "SNAME",
        "NAME",
        "CLUSTER",
        "COOKIE_FILE",
        "ACCEPT_COOKIE_FILE",
        "BIND",
        "ADVERTISE",
        "CONNECT",
        "DNS_SERVER",
        "ALLOW",
        "CONFIG",
        "EVENTS",
        "LOG",
        "MAX_MEMBERS",
    ] {
        spec = spec.env(&format!("CHISME_{key}"), "");
    }
    assert_eq!(name(&spec.start_ready()), "n1@chisme.test");
    // An empty `CHISME_RUNTIME_DIR` selects the default runtime directory. Unrelated agents may be
    // running there, so ask for a node that does not exist.
    let mut command = Command::new(CHISME);
    clean(&mut command).env("CHISME_RUNTIME_DIR", "").env("CHISME_NODE", "");
    let run = Run::of(command.args(["nodes", "--node", "nobody-of-that-name"]));
    assert!(run.stderr.contains("no agent"), "{run}");
}

/// `chisme check` shows whether each value came from the file, the environment or a flag.
#[test]
fn check_shows_settings_with_their_origins() {
    let dir = temp_dir();
    let config = dir.path().join("agent.toml");
    std::fs::write(&config, "cluster = 'red'\nmax_members = 7\n").expect("write the file");
    let mut check = Command::new(CHISME);
    clean(&mut check).env("CHISME_COOKIE", "a cookie of the tests").env("CHISME_MAX_MEMBERS", "8");
    check.args(["check", "--sname", "n1@a", "--config", config.to_str().expect("valid UTF-8")]);
    let shown = Run::of(&mut check).expect_success();
    let has =
        |words: &[&str]| shown.lines().any(|line| words.iter().all(|word| line.contains(word)));
    assert!(has(&["cluster", "red", "`cluster` in", "agent.toml"]), "{shown}");
    assert!(has(&["max_members", "8", "CHISME_MAX_MEMBERS"]), "{shown}");
    assert!(has(&["sname", "n1@a", "--sname"]) && !shown.contains("a cookie of"), "{shown}");
    check.env("CHISME_MAX_MEMBERS", "many");
    Run::of(&mut check).expect_refused(&["CHISME_MAX_MEMBERS", "above 0"]);
}
