//! POSIX-only process control, for macOS. Polling replaces the notifications that Linux provides.

use std::io::{self, ErrorKind};
use std::os::unix::fs::MetadataExt;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::thread;
use std::time::Duration;

use rustix::process::{
    Pid, Resource, Rlimit, Signal, getpgrp, getpid, getppid, kill_process, kill_process_group,
    setrlimit,
};
use signal_hook::low_level::siginfo::Origin;
use socket2::SockRef;

use crate::logging::notices::notice;

/// The largest UDP payload on loopback. macOS refuses datagrams over 9,216 bytes.
pub(crate) const MAX_LOOPBACK_DATAGRAM: usize = 8_192;

/// How often to check whether the parent process is still running.
const PARENT_POLL_INTERVAL: Duration = Duration::from_millis(100);

/// A placeholder for the directory watcher, which is not supported on this platform. The agent
/// polls its directories instead.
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

/// Arranges for this process to receive `signal` when its parent exits. The setting is not
/// preserved across `exec`.
///
/// No signal is sent if the parent has already exited, so the caller must check for that.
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

/// Does nothing. The program stays in its supervisor's process group, so that [`orphans`] can find
/// it if the supervisor is killed.
pub(crate) fn set_program_group(_program: &mut Command) {}

/// Sends SIGKILL to `roots`, their descendants in any session, and the groups that these lead.
pub(crate) fn kill_trees(roots: &[Pid]) {
    // Listing processes is slow, so halt the work first. A killed parent would lose its children.
    for root in roots {
        _ = kill_process(*root, Signal::STOP);
    }
    for process in with_descendants(roots) {
        _ = kill_process_group(process, Signal::KILL);
        _ = kill_process(process, Signal::KILL);
    }
}

/// Returns whether a signal may have come from the terminal. macOS reports the terminal emulator as
/// the sender of Ctrl-C, which makes it indistinguishable from `kill -INT`.
pub(crate) fn is_from_terminal(signal: &Origin) -> bool {
    [Signal::INT.as_raw(), Signal::QUIT.as_raw()].contains(&signal.signal)
}

/// Always returns true, because the reported sender is unreliable: macOS records only one sender
/// for all pending signals.
pub(crate) fn may_be_from(_signal: &Origin, _sender: Option<Pid>) -> bool {
    true
}

/// Does nothing: without subreapers, orphans are always reparented to PID 1.
pub(crate) fn adopt_orphans() -> io::Result<()> {
    Ok(())
}

/// Returns the running orphans in `groups`, excluding this process.
///
/// Other commands in the same shell pipeline may share a group, but are skipped because they still
/// have a parent.
pub(crate) fn orphans(groups: &[Pid]) -> Vec<Pid> {
    let mut orphans = Vec::new();
    for process in processes() {
        if process.parent.is_init() && groups.contains(&process.group) && process.id != getpid() {
            orphans.push(process.id);
        }
    }
    orphans
}

/// Returns `roots` and their descendants in any session, each parent before its children.
fn with_descendants(roots: &[Pid]) -> Vec<Pid> {
    let mut others = processes();
    let mut found = Vec::new();
    let mut unvisited = roots.to_vec();
    while let Some(parent) = unvisited.pop() {
        found.push(parent);
        let children = others.extract_if(.., |process| process.parent == parent);
        unvisited.extend(children.map(|child| child.id));
    }
    found
}

/// Returns the process group of this process.
pub(crate) fn process_group() -> Option<Pid> {
    Some(getpgrp())
}

/// Always fails, because the session leader cannot be watched on this platform. The agent polls its
/// terminal instead.
pub(crate) async fn session_leader_exit() -> io::Result<()> {
    Err(ErrorKind::Unsupported.into())
}

/// Returns whether this process ignores SIGHUP, as it does under `nohup`.
pub(crate) fn ignores_hangup() -> bool {
    // Ignored signals are inherited, so test whether a child survives SIGHUP. This avoids an unsafe
    // call to `sigaction`.
    let child = Command::new("/bin/sh").args(["-c", "kill -HUP $$"]).env_clear().output();
    child.is_ok_and(|child| child.status.success())
}

/// Returns a path for re-executing this program. After an upgrade, it points to the new version.
pub(crate) fn own_executable() -> io::Result<PathBuf> {
    std::env::current_exe()
}

/// Returns a number that identifies the file system on which a file lies.
pub(crate) fn mount_of(path: &Path) -> Option<u64> {
    Some(path.metadata().ok()?.dev())
}

/// Prevents core dumps, which would contain the cookie.
pub(crate) fn disable_core_dumps() {
    let none = Rlimit { current: Some(0), maximum: Some(0) };
    setrlimit(Resource::Core, none).expect("a process may lower its limits");
}

/// Changes nothing, because only Linux has `TCP_USER_TIMEOUT`.
pub(crate) const fn without_user_timeout(client: reqwest::ClientBuilder) -> reqwest::ClientBuilder {
    client
}

/// Does nothing on this platform, so the kernel's default buffer size applies.
pub(crate) fn limit_unsent_bytes(_listener: &SockRef<'_>, _bytes: u32) {}

/// Returns an empty table on this platform. As a result, error messages cannot point out that an
/// agent is running as another user.
pub(crate) fn unix_socket_table() -> String {
    String::new()
}

/// Fails, because there is no portable way to list the listening sockets.
pub(crate) fn listening_sockets() -> io::Result<Vec<std::net::SocketAddr>> {
    Err(io::ErrorKind::Unsupported.into())
}

struct Process {
    id: Pid,
    parent: Pid,
    group: Pid,
}

/// Lists all processes on this host, except zombies.
fn processes() -> Vec<Process> {
    match run_ps() {
        Ok(table) => table.lines().filter_map(parse_row).collect(),
        Err(error) => {
            notice(&format!("cannot run /bin/ps to find the processes of the program: {error}"));
            Vec::new()
        }
    }
}

fn run_ps() -> io::Result<String> {
    let mut ps = Command::new("/bin/ps");
    ps.args(["-A", "-o", "pid=", "-o", "ppid=", "-o", "pgid=", "-o", "state="]);
    // Run `ps` in its own process group so that Ctrl-C does not kill it.
    let mut ps = ps.process_group(0).stdout(Stdio::piped()).spawn()?;
    let table = io::read_to_string(ps.stdout.take().expect("the stream is piped"));
    // Ignore errors, since the thread that waits for the supervisor may already have reaped `ps`.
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
