//! POSIX-only process control, for macOS. Where Linux has a notification, this module or its caller
//! polls.

use std::io::{self, ErrorKind};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::thread;
use std::time::Duration;

use chisme_terminal::complain;
use rustix::process::{
    Pid, Resource, Rlimit, Signal, getpgrp, getpid, getppid, kill_process, kill_process_group,
    setrlimit,
};
use signal_hook::low_level::siginfo::Origin;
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

/// Kills the supervisor of a leader with its process group, and its program, which may have started a group of its own.
pub(crate) fn kill_supervisor(supervisor: Pid) {
    for process in processes() {
        if process.parent == supervisor {
            _ = kill_process_group(process.id, Signal::KILL);
        }
    }
    _ = kill_process_group(supervisor, Signal::KILL);
}

/// Returns whether the terminal may have sent a signal. macOS names the terminal emulator as the sender of Ctrl-C, so
/// `kill -INT` looks the same.
pub(crate) fn is_from_terminal(signal: &Origin) -> bool {
    [Signal::INT.as_raw(), Signal::QUIT.as_raw()].contains(&signal.signal)
}

/// Not available: macOS keeps one sender for all pending signals of a process.
pub(crate) fn may_be_from(_signal: &Origin, _sender: Option<Pid>) -> bool {
    true
}

/// Not available: process 1 adopts all orphans.
pub(crate) fn adopt_orphans() -> io::Result<()> {
    Ok(())
}

/// Returns the running processes in `groups` that have lost their parent, apart from this process.
///
/// A group may also contain the other commands of a shell pipeline, but those have a parent.
pub(crate) fn orphans(groups: &[Pid]) -> Vec<Pid> {
    let mut orphans = Vec::new();
    for process in processes() {
        if process.parent.is_init() && groups.contains(&process.group) && process.id != getpid() {
            orphans.push(process.id);
        }
    }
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

struct Process {
    id: Pid,
    parent: Pid,
    group: Pid,
}

/// Returns the processes of this host, apart from zombies.
fn processes() -> Vec<Process> {
    match run_ps() {
        Ok(table) => table.lines().filter_map(parse_row).collect(),
        Err(error) => {
            complain(&format!("cannot run /bin/ps to find the processes of the program: {error}"));
            Vec::new()
        }
    }
}

fn run_ps() -> io::Result<String> {
    let mut ps = Command::new("/bin/ps");
    ps.args(["-A", "-o", "pid=", "-o", "ppid=", "-o", "pgid=", "-o", "state="]);
    // A group of its own keeps Ctrl-C away from `ps`.
    let mut ps = ps.process_group(0).stdout(Stdio::piped()).spawn()?;
    let table = io::read_to_string(ps.stdout.take().expect("it is piped"));
    // The thread that waits for the supervisor may have reaped `ps` already.
    _ = ps.wait();
    table
}

fn parse_row(row: &str) -> Option<Process> {
    let fields: Vec<&str> = row.split_whitespace().collect();
    let [id, parent, group, state] = fields[..] else { return None };
    if state.starts_with('Z') {
        return None;
    }
    Some(Process { id: parse_pid(id)?, parent: parse_pid(parent)?, group: parse_pid(group)? })
}

fn parse_pid(text: &str) -> Option<Pid> {
    Pid::from_raw(text.parse().ok()?)
}
