//! The precedence of settings, and the settings that SIGHUP reads again.

use std::process::Command;
use std::time::{Duration, Instant};

use rustix::process::Signal;
use tempfile::TempDir;

use crate::harness::cli::CHISME;
use crate::harness::run::clean;
use crate::harness::wait::until_some;
use crate::harness::{Agent, Loopback, Run, Spec, until, write_private as write};

fn name(agent: &Agent) -> String {
    agent.status()["name"].as_str().expect("a name").to_owned()
}

#[test]
fn flag_precedes_environment_and_file() {
    let loopback = Loopback::new();
    let dir = TempDir::new().expect("a directory");
    let path = dir.path().join("chisme.toml");
    let at = loopback.at(1);
    let keys = format!(
        "name = 'file@chisme.test'\nconnect = ['none']\nbind = ['{at}']\ncookie = 'only in this file'\n"
    );
    write(&path, &keys);
    let with_file = Spec::plain("?").args(&["--config", path.to_str().expect("text")]);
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
        "ENCRYPT",
        "CONFIG",
        "EVENTS",
        "LOG",
        "MAX_MEMBERS",
    ] {
        spec = spec.env(&format!("CHISME_{key}"), "");
    }
    assert_eq!(name(&spec.start_ready()), "n1@chisme.test");
    // Here an empty variable selects the default runtime directory, where other agents may run.
    let mut command = Command::new(CHISME);
    clean(&mut command).env("CHISME_RUNTIME_DIR", "").env("CHISME_NODE", "");
    let run = Run::of(command.args(["nodes", "--node", "nobody-of-that-name"]));
    assert!(run.stderr.contains("no agent"), "{run}");
}

#[test]
fn sighup_reads_the_seeds_again() {
    let loopback = Loopback::new();
    let dir = TempDir::new().expect("a directory");
    let path = dir.path().join("chisme.toml");
    write(&path, &format!("bind = ['{}']\nconnect = ['none']\n", loopback.at(1)));
    let one = Spec::named("n1").args(&["--config", path.to_str().expect("text")]).start_ready();
    let two = Spec::named("n2").no_seeds().bind(&loopback.at(2)).start_ready();
    write(&path, &format!("bind = ['{}']\nconnect = ['{}']\n", loopback.at(1), loopback.at(2)));
    one.signal(Signal::HUP);
    one.expect_view(&[&two.name]);

    write(&path, "connect = ['no seed at all']\n");
    one.signal(Signal::HUP);
    one.expect_log(&["no seed at all"]);
    two.expect_view(&[&one.name]);
}

#[test]
fn sighup_changes_cookie_without_losing_members() {
    let loopback = Loopback::new();
    let dir = TempDir::new().expect("a directory");
    let path = dir.path().join("cookie");
    write(&path, "the cookie of yesterday");
    let start = |host: u8| {
        let name = format!("n{host}@chisme.test");
        let spec = Spec::plain(&name).args(&["--name", &name, "--bind", &loopback.at(host)]);
        let spec = spec.args(&["--cookie-file", path.to_str().expect("text")]);
        if host == 1 { spec.no_seeds() } else { spec.seeds(&[&loopback.at(1)]) }.start_ready()
    };
    let agents = [start(1), start(2), start(3)];
    until("they see each other", || agents.iter().all(|agent| agent.view().len() == 2));

    // In production, all nodes would accept the new cookie first. Here all change at the same time.
    write(&path, "the cookie of tomorrow");
    for agent in &agents {
        agent.signal(Signal::HUP);
    }
    let newcomer = start(4);
    until("the newcomer with the new cookie is in", || newcomer.view().len() == 3);
    for agent in &agents {
        assert!(!agent.changes().iter().any(|change| change.event == "down"), "{agent:?}");
        assert!(!agent.log().contains("the cookie of"), "{agent:?}");
    }
}

/// Somebody may still be writing the file. An attacker would be glad if the defaults counted meanwhile.
#[test]
fn sighup_refuses_half_a_file() {
    let loopback = Loopback::new();
    let dir = TempDir::new().expect("a directory");
    let path = dir.path().join("chisme.toml");
    let lines = [
        format!("bind = '{}'\n", loopback.at(1)),
        "connect = 'none'\n".to_owned(),
        "cookie = 'a cookie of the tests'\n".to_owned(),
        "encrypt = true\n".to_owned(),
        "[[service]]\nname = 'job'\nport = 8000\n".to_owned(),
    ];
    write(&path, &lines.concat());
    let name = "n1@chisme.test";
    let spec = Spec::plain(name).args(&["--name", name, "--config", path.to_str().expect("text")]);
    let agent = spec.start_ready();
    for (cut, lost) in [
        (lines[..3].concat(), "`encrypt`"),
        (lines[..2].concat(), "`cookie`"),
        (lines.concat().replace("00\n", ""), "the end of its last line"),
        (lines[2..].concat(), "`connect`"),
    ] {
        write(&path, &cut);
        agent.signal(Signal::HUP);
        agent.expect_log(&["SIGHUP: nothing is changed", &format!("has lost {lost}")]);
    }
    let status = agent.status();
    assert_eq!((&status["keys"][0]["encrypts"], &status["seeds"][0]), (&true.into(), &().into()));
    write(&path, &lines.concat().replace("true", "false"));
    agent.signal(Signal::HUP);
    agent.expect_log(&["no longer encrypted"]);
}

#[test]
fn full_member_table_is_reported_by_status() {
    let loopback = Loopback::new();
    let one = Spec::named("n1").no_seeds().bind(&loopback.at(1));
    let one = one.args(&["--max-members", "1"]).start_ready();
    let join = |host: u8| {
        let spec = Spec::named(&format!("n{host}")).seeds(&[&loopback.at(1)]);
        spec.bind(&loopback.at(host)).start_ready()
    };
    let two = join(2);
    one.expect_view(&[&two.name]);
    let three = join(3);
    until("the third node is turned away", || one.counter("members_turned_away") > 0);
    assert_eq!(one.view().len(), 1);
    let status = one.run(&["status"]).expect_success();
    assert!(status.contains("--max-members"), "{status}");
    three.expect_log(&["max_members"]);
}

#[test]
fn member_above_its_limit_warns() {
    let loopback = Loopback::new();
    let one = Spec::named("n1").no_seeds().bind(&loopback.at(1)).start_ready();
    let two = Spec::named("n2").seeds(&[&loopback.at(1)]).bind(&loopback.at(2));
    let two = two.args(&["--max-members", "1"]).start_ready();
    two.expect_view(&[&one.name]);
    let three = Spec::named("n3").seeds(&[&loopback.at(1)]).bind(&loopback.at(3)).start_ready();
    two.expect_view(&[&one.name, &three.name]);
    two.expect_log(&["max_members"]);
    until("the member is counted", || two.counter("members_over_limit") == 1);
    let status = two.run(&["status"]).expect_success();
    assert!(status.contains("--max-members"), "{status}");
}

#[test]
fn status_shows_whether_a_seed_has_answered() {
    let loopback = Loopback::new();
    let one = Spec::named("n1").seeds(&[&loopback.at(2)]).bind(&loopback.at(1)).start_ready();
    let seed = || one.status()["seeds"][0].clone();
    until("the seed is looked up", || seed()["last"] == "found");
    assert!(seed()["answered"].is_null());
    assert_eq!(one.status()["unanswered"], 1);
    let status = one.run(&["status"]).expect_success();
    assert!(status.contains("no seed answers"), "{status}");
    let two = Spec::named("n2").no_seeds().bind(&loopback.at(2)).start_ready();
    one.expect_view(&[&two.name]);
    assert!(seed()["answered"].is_string());
    assert_eq!(one.status()["unanswered"], 0);
}

/// A copy over a slow connection writes the file in parts, and the signal comes in between.
#[test]
fn sighup_waits_until_the_file_is_written() {
    let loopback = Loopback::new();
    let dir = TempDir::new().expect("a directory");
    let path = dir.path().join("chisme.toml");
    let first = format!("bind = '{}'\nconnect = 'none'\ntags = {{ zone = 'a' }}\n", loopback.at(1));
    let second = first.replace("'a'", "'b'");
    let service = "[[service]]\nname = 'job'\nport = 8000\n";
    // The agent reads a file that has not changed for 300 ms. If a busy machine delays the writer so long, the test tries again.
    let agent = until_some("the file is written without a long gap", || {
        write(&path, &format!("{first}{service}"));
        let agent = Spec::named("n1").args(&["--config", path.to_str().expect("text")]);
        let agent = agent.start_ready();
        let mut last_write = Instant::now();
        write(&path, &second);
        agent.signal(Signal::HUP);
        for rest in ["", "", "", "", service] {
            std::thread::sleep(Duration::from_millis(100));
            let this_write = Instant::now();
            write(&path, &format!("{second}{rest}"));
            if last_write.elapsed() > Duration::from_millis(250) {
                return None;
            }
            last_write = this_write;
        }
        Some(agent)
    });
    agent.expect_log(&["the tags and services of the file are read anew"]);
    assert_eq!(agent.run(&["tags", "list"]).expect_success(), "zone=b\n");
    assert!(agent.run(&["services"]).expect_success().contains("job"));
}

/// An agent with its cookie in a variable cannot save another one.
#[test]
fn sighup_does_not_return_to_the_cookie_before_a_rotation() {
    let loopback = Loopback::new();
    let dir = TempDir::new().expect("a directory");
    let (path, further) = (dir.path().join("chisme.toml"), dir.path().join("further"));
    write(&further, "a cookie of another time");
    let lines = format!("bind = '{}'\nconnect = 'none'\n", loopback.at(1));
    write(&path, &lines);
    let agent = Spec::named("n1").args(&["--config", path.to_str().expect("text")]).start_ready();
    let seals = || {
        let keys = agent.status()["keys"].as_array().cloned().expect("a list");
        let key = keys.into_iter().find(|key| key["seals"] == true).expect("one seals");
        key["key"].to_string()
    };
    let before = seals();
    let next = dir.path().join("next");
    write(&next, &"e3".repeat(32));
    agent.run(&["keys", "rotate", "--cookie-file", next.to_str().expect("text")]).expect_success();
    until("it seals with the new key", || seals() != before);
    let new = seals();
    write(&path, &format!("accept_cookie_file = '{}'\n{lines}", further.display()));
    agent.signal(Signal::HUP);
    agent.expect_log(&["the accepted cookies stay as they are"]);
    assert_eq!(seals(), new);
}
