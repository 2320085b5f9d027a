//! Where cookies come from, the warning about weak ones, and who does not get them.

use std::fs;
use std::path::Path;
use std::process::Command;

use rustix::process::Signal;
use tempfile::TempDir;

use crate::harness::cli::CHISME;
use crate::harness::run::clean;
use crate::harness::wait::until_some;
use crate::harness::{Program, Run, Spec, write_private};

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
    agent.expect_log(&["using the cookie from cookie file ~/.erlang.cookie", &warning]);
    assert!(!format!("{checked}{}", agent.log()).contains(ERLANG));
}

#[test]
fn long_password_gets_a_warning_wherever_it_is_read() {
    let home = TempDir::new().expect("a directory");
    at_home(home.path(), &["cookie"]).expect_success();
    let weak = home.path().join("weak");
    let capitals = at_home(home.path(), &["check", "--sname", "n1", "--cookie", &"AB".repeat(32)]);
    assert!(capitals.stderr.contains(WARNING), "{capitals}");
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
    agent.expect_log(&[&warning]);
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
        agent.expect_log(&["from cookie file ~/.chisme.cookie", "is ready"]);
        let rotated = agent.run(&["keys", "rotate"]);
        assert!(rotated.succeeded() && rotated.stderr.is_empty(), "{rotated}");
        assert!(!agent.log().contains(WARNING), "{agent:?}");
        assert_ne!(fs::read_to_string(&file).expect("it is there"), before);
    }
}

#[test]
fn child_processes_do_not_inherit_the_cookie() {
    let agent = Spec::named("n1").no_seeds().bind("127.0.0.1:0").start_ready();
    let seen = agent.dir().join("seen");
    let script = format!("env >{0}.new && mv {0}.new {0}", seen.display());
    let run = ["run", "--service", "job:9", "--", "sh", "-c", &script];
    let subscribe = ["subscribe", "topic", "--exec", &script];
    for arguments in [&run[..], &subscribe] {
        let mut command = Command::new(CHISME);
        command.env("CHISME_RUNTIME_DIR", agent.dir()).env("CHISME_COOKIE", "hunter2");
        let _parent = Program::start(command.args(arguments));
        let inherited = until_some("the child has run", || fs::read_to_string(&seen).ok());
        assert!(inherited.contains("CHISME_RUNTIME_DIR="), "{arguments:?}: {inherited}");
        assert!(!inherited.contains("hunter2"), "{arguments:?} passes the cookie on");
        fs::remove_file(&seen).expect("it is there");
    }
}

/// This test needs `prlimit`.
#[cfg(target_os = "linux")]
mod linux {
    use std::os::unix::process::ExitStatusExt as _;
    use std::process::Command;

    use rustix::process::{Pid, Resource, Rlimit, Signal, getrlimit, kill_process, prlimit};
    use tempfile::TempDir;

    use crate::harness::{Spec, needs};

    /// A core dump would contain the cookie.
    #[test]
    fn agent_leaves_no_core_dump() {
        let dir = TempDir::new().expect("a directory");
        let allow = |pid| {
            let limit = getrlimit(Resource::Core).maximum;
            prlimit(Some(pid), Resource::Core, Rlimit { current: limit, maximum: limit })
                .expect("the process is ours");
        };
        let mut other =
            Command::new("sleep").arg("60").current_dir(&dir).spawn().expect("coreutils are there");
        allow(Pid::from_child(&other));
        kill_process(Pid::from_child(&other), Signal::ABORT).expect("it runs");
        if !other.wait().expect("it is our child").core_dumped() {
            return needs::say("skipped: this machine keeps no core dumps");
        }
        let mut agent = Spec::named("n1").no_seeds().bind("127.0.0.1:0").start_ready();
        allow(agent.pid());
        agent.signal(Signal::ABORT);
        let status = agent.ended();
        assert!(status.signal().is_some() && !status.core_dumped(), "{status:?}");
    }
}
