//! Process control with POSIX alone, for macOS. Where Linux has a notification, this module or its caller polls.

use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::thread;
use std::time::Duration;

use rustix::process::{
    Pid, Resource, Rlimit, Signal, getpgrp, getpid, getppid, kill_process, setrlimit,
};
use socket2::SockRef;

/// How often a process checks whether its parent still runs.
const PARENT_POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Not available: the agent polls its directories.
pub(crate) enum DirWatch {}

impl DirWatch {
    pub(crate) fn new() -> io::Result<Self> {
        Err(ErrorKind::Unsupported.into())
    }

    pub(crate) fn add(&self, _dir: &Path) -> io::Result<()> {
        match *self {}
    }

    pub(crate) async fn changed(&self, _is_relevant: fn(&str) -> bool) {
        match *self {}
    }
}

/// Sends `signal` to this process when its parent exits, until an `exec`. The parent may have exited before the call.
pub(crate) fn signal_on_parent_exit(signal: Signal) -> io::Result<()> {
    let parent = getppid();
    thread::Builder::new().name("parent".to_owned()).spawn(move || {
        while getppid() == parent {
            thread::sleep(PARENT_POLL_INTERVAL);
        }
        _ = kill_process(getpid(), signal);
    })?;
    Ok(())
}

/// Leaves the program in the process group of its supervisor, where [`orphans`] finds it if the supervisor is killed.
pub(crate) fn set_program_group(_program: &mut Command) {}

/// Not available: process 1 adopts all orphans.
pub(crate) fn adopt_orphans() -> io::Result<()> {
    Ok(())
}

/// Returns the running processes in `group` that have lost their parent, apart from this process.
///
/// The group may also contain the other commands of a shell pipeline, but those have a parent.
pub(crate) fn orphans(group: Option<Pid>) -> Vec<Pid> {
    let Some(group) = group else { return Vec::new() };
    let columns = ["-o", "pid=", "-o", "ppid=", "-o", "pgid=", "-o", "state="];
    let Ok(table) = Command::new("/bin/ps").arg("-A").args(columns).output() else {
        return Vec::new();
    };
    let mut orphans = Vec::new();
    for line in String::from_utf8_lossy(&table.stdout).lines() {
        let fields: Vec<&str> = line.split_whitespace().collect();
        let [id, "1", its_group, state] = fields[..] else { continue };
        let is_zombie = state.starts_with('Z');
        if parse_pid(its_group) == Some(group) && !is_zombie {
            orphans.extend(parse_pid(id));
        }
    }
    orphans.retain(|orphan| *orphan != getpid());
    orphans
}

/// Returns the process group of this process.
pub(crate) fn process_group() -> Option<Pid> {
    Some(getpgrp())
}

/// Not available: the agent polls its terminal.
pub(crate) async fn session_leader_exit() -> io::Result<()> {
    Err(ErrorKind::Unsupported.into())
}

/// Returns whether this process ignores SIGHUP, as `nohup` arranges it.
pub(crate) fn ignores_hangup() -> bool {
    // A child inherits an ignored signal, and then survives it. Calling `sigaction` would need unsafe code.
    let child = Command::new("/bin/sh").args(["-c", "kill -HUP $$"]).env_clear().output();
    child.is_ok_and(|child| child.status.success())
}

/// Returns a path that starts this program again. After an upgrade, it starts the new version.
pub(crate) fn own_executable() -> io::Result<PathBuf> {
    std::env::current_exe()
}

/// Prevents core dumps, which would contain the cookie.
pub(crate) fn disable_core_dumps() {
    let none = Rlimit { current: Some(0), maximum: Some(0) };
    setrlimit(Resource::Core, none).expect("a process may lower its limits");
}

/// Not available: the kernel buffers up to its default for a client that does not read.
pub(crate) fn limit_unsent_bytes(_listener: &SockRef<'_>, _bytes: u32) {}

/// Not available: an error message cannot point to the agent of another user.
pub(crate) fn unix_socket_table() -> String {
    String::new()
}

fn parse_pid(text: &str) -> Option<Pid> {
    Pid::from_raw(text.parse().ok()?)
}
