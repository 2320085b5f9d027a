//! Where cookies come from, and the warning about weak ones.

use std::fs;
use std::path::Path;
use std::process::Command;

use rustix::process::Signal;
use tempfile::TempDir;

use crate::harness::cli::CHISME;
use crate::harness::run::clean;
use crate::harness::{Run, Spec, secs, write_private};

const WARNING: &str = "was not made by `chisme cookie`";

/// A cookie as Erlang generates it.
const ERLANG: &str = "KQZXWJHTRBNMLPDFGSVC";

/// Runs a command that needs no agent, for a user with this home directory.
fn at_home(home: &Path, arguments: &[&str]) -> Run {
    Run::of(clean(&mut Command::new(CHISME)).env("HOME", home).args(arguments))
}

fn agent_at_home(home: &Path) -> Spec {
    let spec = Spec::plain("n1@chisme.test").args(&["--name", "n1@chisme.test"]);
    spec.no_seeds().bind("127.0.0.1:0").env("HOME", home.to_str().expect("text"))
}

#[test]
fn erlang_cookie_is_named_and_gets_a_warning() {
    let home = TempDir::new().expect("a directory");
    write_private(&home.path().join(".erlang.cookie"), ERLANG);
    let warning = format!("(cookie file ~/.erlang.cookie) {WARNING}");

    let checked = at_home(home.path(), &["check", "--sname", "n1"]);
    assert!(checked.stdout.contains("cookie file ~/.erlang.cookie"), "{checked}");
    assert!(checked.succeeded() && checked.stderr.contains(&warning), "{checked}");
    let agent = agent_at_home(home.path()).start_ready();
    agent.expect_log(&["using the cookie from cookie file ~/.erlang.cookie", &warning], secs(10));
    assert!(!format!("{checked}{}", agent.log()).contains(ERLANG));
}

#[test]
fn long_password_gets_a_warning_wherever_it_is_read() {
    let home = TempDir::new().expect("a directory");
    at_home(home.path(), &["cookie"]).expect_success();
    let weak = home.path().join("weak");
    write_private(&weak, "passwordpassword");
    let weak = weak.to_str().expect("text");
    let warning = format!("{weak}) {WARNING}");
    for flag in ["--cookie-file", "--accept-cookie-file"] {
        let checked = at_home(home.path(), &["check", "--sname", "n1", flag, weak]);
        assert!(checked.succeeded() && checked.stderr.contains(&warning), "{checked}");
    }

    let config = home.path().join("chisme.toml");
    write_private(&config, "\n");
    let agent = agent_at_home(home.path()).args(&["--config", config.to_str().expect("text")]);
    let agent = agent.start_ready();
    write_private(&config, &format!("accept_cookie_file = '{weak}'\n"));
    agent.signal(Signal::HUP);
    agent.expect_log(&[&warning], secs(10));
    let rotated = agent.run(&["keys", "rotate", "--cookie-file", weak]);
    assert!(rotated.succeeded() && rotated.stderr.contains(&warning), "{rotated}");
}

#[test]
fn generated_and_rotated_cookies_get_no_warning() {
    let home = TempDir::new().expect("a directory");
    at_home(home.path(), &["cookie"]).expect_success();
    let file = home.path().join(".chisme.cookie");
    for _ in 0..2 {
        let before = fs::read_to_string(&file).expect("it is there");
        let checked = at_home(home.path(), &["check", "--sname", "n1"]);
        assert!(checked.succeeded() && checked.stderr.is_empty(), "{checked}");
        let agent = agent_at_home(home.path()).start_ready();
        agent.expect_log(&["from cookie file ~/.chisme.cookie", "is ready"], secs(10));
        let rotated = agent.run(&["keys", "rotate"]);
        assert!(rotated.succeeded() && rotated.stderr.is_empty(), "{rotated}");
        assert!(!agent.log().contains(WARNING), "{agent:?}");
        assert_ne!(fs::read_to_string(&file).expect("it is there"), before);
    }
}
