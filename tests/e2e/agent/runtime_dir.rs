//! Tests the default runtime directory on a multi-user host. Each test has its own `/run` and
//! temporary directory.

use std::fs::{self, Permissions};
use std::os::unix::fs::{PermissionsExt as _, lchown, symlink};
use std::path::{Path, PathBuf};
use std::process::Command;

use rustix::process::Signal;
use tempfile::TempDir;

use super::idle_wakeups::main_thread_sleeps;
use crate::harness::cli::CHISME;
use crate::harness::run::clean;
use crate::harness::{Agent, Program, Run, Spec, temp_dir, until};

const NOBODY: u32 = 65_534;

/// The `/run` and `/tmp` of a simulated host on which root has no login session.
struct Directories(TempDir);

impl Directories {
    fn new() -> Self {
        let host = Self(temp_dir());
        for (dir, mode) in [("tmp", 0o1777), ("run", 0o755)] {
            fs::create_dir(host.path(dir)).expect("create the directory");
            fs::set_permissions(host.path(dir), Permissions::from_mode(mode))
                .expect("set permissions");
        }
        host
    }

    fn path(&self, path: &str) -> PathBuf {
        self.0.path().join(path)
    }

    /// Returns a `chisme` command that runs as root in these directories, without `--runtime-dir`.
    fn command(&self, arguments: &[&str]) -> Command {
        let mut command = self.launcher();
        command.arg(CHISME).args(arguments);
        command
    }

    /// Returns a command that runs its arguments in these directories, with a strict umask.
    fn launcher(&self) -> Command {
        let mut command = Command::new("unshare");
        clean(&mut command).env_remove("XDG_RUNTIME_DIR").env("TMPDIR", self.path("tmp"));
        let script = r#"mount --bind "$0" /run && umask 077 && exec "$@""#;
        command.args(["--mount", "sh", "-c", script]).arg(self.path("run"));
        command
    }

    fn status(&self) -> Run {
        Run::of(&mut self.command(&["status"]))
    }

    /// Starts an agent as root without `--runtime-dir` and waits until commands can reach it.
    fn start_agent(&self) -> Program {
        self.start_agent_with(&mut self.command(&[]))
    }

    /// Like [`start_agent`](Self::start_agent), but as `nobody` and in `/run/chisme`.
    fn start_system_agent(&self) -> Program {
        let dir = self.path("run/chisme");
        fs::create_dir_all(&dir).expect("create the directory");
        fs::set_permissions(&dir, Permissions::from_mode(0o700)).expect("set permissions");
        lchown(dir, Some(NOBODY), Some(NOBODY)).expect("root may do that");
        let mut command = self.launcher();
        command.args(["setpriv", "--reuid", &NOBODY.to_string(), CHISME]);
        self.start_agent_with(command.env("CHISME_RUNTIME_DIR", "/run/chisme"))
    }

    fn start_agent_with(&self, chisme: &mut Command) -> Program {
        chisme.args(["agent", "--sname", "own", "--connect", "none", "--bind", "127.0.0.1:0"]);
        let agent = Program::start(chisme.env("CHISME_COOKIE", "5a".repeat(32)));
        until("commands reach the agent", || self.status().stdout.contains("own@"));
        agent
    }
}

/// Starts an agent in `dir`, then changes the directory's owner to `nobody`.
fn agent_of_another_user(name: &str, dir: &Path) -> Agent {
    let agent = Spec::named(name).no_seeds().bind("127.0.0.1:0").runtime_dir(dir).start_ready();
    lchown(dir, Some(NOBODY), Some(NOBODY)).expect("root may do that");
    agent
}

#[test]
#[ignore = "needs root and unshare"]
fn foreign_directory_blocks_neither_agent_nor_commands() {
    let host = Directories::new();
    let traps = ["tmp/chisme-0", "tmp/chisme-0-00"]
        .map(|dir| agent_of_another_user("trap", &host.path(dir)));
    let nobody = host.status();
    assert!(nobody.status == Some(1) && nobody.stderr.contains("no agent is running"), "{nobody}");

    let _agent = host.start_agent();
    // Stop the decoy agents before the rename. They stand in for another user's agents but actually
    // run as root, so they would recreate the directory with root as its owner.
    drop(traps);
    // The agent must stay reachable after the other user frees the default directory name.
    fs::rename(host.path("tmp/chisme-0"), host.path("tmp/other")).expect("rename the file");
    assert!(host.status().expect_success().contains("own@"));
}

#[test]
#[ignore = "needs root and unshare"]
fn foreign_link_or_file_blocks_nothing() {
    let host = Directories::new();
    fs::create_dir(host.path("victim")).expect("create the directory");
    symlink(host.path("victim"), host.path("tmp/chisme-0")).expect("create the symlink");
    fs::write(host.path("tmp/chisme-0-00"), "").expect("write the file");
    let _agent = host.start_agent();
    assert_eq!(fs::read_dir(host.path("victim")).expect("list the directory").count(), 0);
}

#[test]
#[ignore = "needs root and unshare"]
fn root_finds_the_system_agent_despite_other_directories() {
    let host = Directories::new();
    let _system = agent_of_another_user("system", &host.path("run/chisme"));
    let _trap = agent_of_another_user("trap", &host.path("tmp/chisme-0"));
    assert!(host.status().expect_success().contains("system@"));

    // Start and stop root's own agent. The directory that it leaves behind must not hide the system
    // agent.
    drop(host.start_agent());
    assert!(host.status().expect_success().contains("system@"));
}

#[test]
#[ignore = "needs root and unshare"]
fn system_agent_learns_that_root_has_stopped_a_program_while_it_was_away() {
    let host = Directories::new();
    let is_listed = || Run::of(&mut host.command(&["services"])).expect_success().contains("web");
    let mut agent = host.start_system_agent();
    let run = ["run", "--service", "web:80", "--drain", "0s", "--", "sleep", "600"];
    let mut program = Program::start(&mut host.command(&run));
    until("the service is listed", is_listed);

    for process in [&mut agent, &mut program] {
        process.signal(Signal::TERM);
        process.expect_end();
    }
    let _agent = host.start_system_agent();
    assert!(!is_listed());
}

#[test]
#[ignore = "needs root and unshare"]
fn agent_moves_to_the_directory_of_a_new_login() {
    let host = Directories::new();
    fs::create_dir(host.path("run/user")).expect("create the directory");
    let agent = host.start_agent();
    until("the agent sleeps", || main_thread_sleeps(agent.pid()));
    fs::create_dir(host.path("run/user/0")).expect("create the directory");
    until("the socket has moved", || host.status().stdout.contains("/run/user/0/chisme/own@"));
}
