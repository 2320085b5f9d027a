//! Process control and notifications on Linux: `prctl`, `/proc`, inotify and pidfd.

use std::collections::VecDeque;
use std::mem::MaybeUninit;
use std::os::fd::OwnedFd;
use std::os::unix::fs::MetadataExt;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::{fs, io};

use rustix::fs::inotify::{self, CreateFlags, WatchFlags};
use rustix::fs::{AtFlags, CWD, StatxFlags, statx};
use rustix::process::{
    DumpableBehavior, Pid, PidfdFlags, Signal, getpid, kill_process, kill_process_group,
    pidfd_open, set_child_subreaper, set_dumpable_behavior, set_parent_process_death_signal,
};
use signal_hook::low_level::siginfo::Origin;
use socket2::SockRef;
use tokio::io::Interest;
use tokio::io::unix::AsyncFd;

pub(crate) use super::sock_diag::listening_sockets;

/// The largest UDP payload that fits the loopback MTU, over IPv6 too.
pub(crate) const MAX_LOOPBACK_DATAGRAM: usize = 65_488;

/// The maximum number of events to drain in one pass: the default size of the inotify queue.
const MAX_EVENTS: usize = 16_384;

/// Watches directories for entries that are created, written, renamed or removed.
pub(crate) struct DirWatch(AsyncFd<OwnedFd>);

impl DirWatch {
    /// Creates an inotify instance. Fails if the user has reached `fs.inotify.max_user_instances`.
    pub(crate) fn new() -> io::Result<Self> {
        let fd = inotify::init(CreateFlags::NONBLOCK | CreateFlags::CLOEXEC)?;
        Ok(Self(register(fd)?))
    }

    /// Watches a directory until it is removed. Adding the same directory again has no effect.
    pub(crate) fn add(&self, dir: &Path) -> io::Result<()> {
        let entries =
            WatchFlags::CREATE | WatchFlags::CLOSE_WRITE | WatchFlags::DELETE | WatchFlags::MOVE;
        let itself = WatchFlags::DELETE_SELF | WatchFlags::MOVE_SELF;
        inotify::add_watch(&self.0, dir, entries | itself)?;
        Ok(())
    }

    /// Waits for a change and drains the event queue. Any deletion counts as a change, but other
    /// events count only if `is_relevant` accepts the file name.
    ///
    /// This method is cancel safe.
    pub(crate) async fn changed(&self, is_relevant: fn(&str) -> bool) {
        while let Ok(mut ready) = self.0.readable().await {
            let mut buffer = [MaybeUninit::uninit(); 4_096];
            let mut events = inotify::Reader::new(&self.0, &mut buffer);
            let mut has_changed = false;
            for _ in 0..MAX_EVENTS {
                let Ok(event) = events.next() else {
                    ready.clear_ready();
                    break;
                };
                // An event without a file name reports a queue overflow or a change to the
                // directory itself, so always treat it as a change.
                let name = event.file_name().map(|name| name.to_string_lossy());
                has_changed |= name.is_none_or(|name| is_relevant(&name));
                has_changed |= event.events().contains(inotify::ReadFlags::DELETE);
            }
            if has_changed {
                return;
            }
        }
    }
}

/// Arranges for this process to receive `signal` when its parent exits. The setting is preserved
/// across `exec`.
///
/// No signal is sent if the parent has already exited, so the caller must check for that.
pub(crate) fn signal_on_parent_exit(signal: Signal) -> io::Result<()> {
    Ok(set_parent_process_death_signal(Some(signal))?)
}

/// Configures `program` to start in its own process group, as it would under a shell or systemd.
pub(crate) fn set_program_group(program: &mut Command) {
    program.process_group(0);
}

/// Sends SIGKILL to `roots`, their descendants in any session, and the groups that these lead.
///
/// This misses the children of a process that exits at once. They become [`orphans`].
pub(crate) fn kill_trees(roots: &[Pid]) {
    let mut unvisited = VecDeque::from(roots.to_vec());
    while let Some(process) = unvisited.pop_front() {
        // Signal first, because `/proc` is slow for large trees, and `hidepid` hides parts of it.
        _ = kill_process_group(process, Signal::KILL);
        _ = kill_process(process, Signal::KILL);
        unvisited.extend(children(&process.as_raw_pid().to_string()));
    }
}

/// Returns whether a signal came from the terminal, like Ctrl-C. Such signals have no sender PID.
pub(crate) fn is_from_terminal(signal: &Origin) -> bool {
    signal.process.is_none()
}

/// Returns whether the signal was sent by `sender`.
pub(crate) fn may_be_from(signal: &Origin, sender: Option<Pid>) -> bool {
    signal.process.and_then(|process| Pid::from_raw(process.pid)) == sender
}

/// Makes this process a subreaper so that its orphaned descendants are reparented to it.
pub(crate) fn adopt_orphans() -> io::Result<()> {
    Ok(set_child_subreaper(Some(getpid()))?)
}

/// Returns this process's children, including adopted orphans, regardless of process group.
pub(crate) fn orphans(_groups: &[Pid]) -> Vec<Pid> {
    children("self")
}

/// Returns the children of all threads of the process that has this name in `/proc`.
fn children(process: &str) -> Vec<Pid> {
    let mut children = Vec::new();
    for task in fs::read_dir(format!("/proc/{process}/task")).into_iter().flatten().flatten() {
        let list = fs::read_to_string(task.path().join("children")).unwrap_or_default();
        let ids = list.split_whitespace().filter_map(|id| Pid::from_raw(id.parse().ok()?));
        children.extend(ids);
    }
    children
}

/// Returns this process's group ID, or `None` if the group belongs to another PID namespace. Reads
/// `/proc`, because rustix's `getpgrp` does not handle that case.
pub(crate) fn process_group() -> Option<Pid> {
    id_in_stat(2)
}

/// Waits for this process's session leader to exit.
///
/// # Errors
/// Fails immediately if the leader does not exist or cannot be watched.
pub(crate) async fn session_leader_exit() -> io::Result<()> {
    let leader = id_in_stat(3).ok_or(io::ErrorKind::NotFound)?;
    let pidfd = register(pidfd_open(leader, PidfdFlags::empty())?)?;
    pidfd.readable().await.map(drop)
}

/// Returns whether this process ignores SIGHUP, as it does under `nohup`.
pub(crate) fn ignores_hangup() -> bool {
    let status = fs::read_to_string("/proc/self/status").unwrap_or_default();
    let ignored = status.lines().find_map(|line| line.strip_prefix("SigIgn:"));
    let ignored = ignored.and_then(|mask| u64::from_str_radix(mask.trim(), 16).ok()).unwrap_or(0);
    ignored >> (Signal::HUP.as_raw() - 1) & 1 == 1
}

/// Returns a path for re-executing this program, even if an upgrade has replaced the binary.
pub(crate) fn own_executable() -> io::Result<PathBuf> {
    let path = std::env::current_exe()?;
    Ok(if path.exists() { path } else { "/proc/self/exe".into() })
}

/// Disables core dumps, which would contain the cookie. Also prevents the user's other processes
/// from reading this process's memory.
pub(crate) fn disable_core_dumps() {
    set_dumpable_behavior(DumpableBehavior::NotDumpable).expect("Linux accepts this value");
}

/// Returns a number that identifies the mount on which a file lies. Before Linux 5.8, bind mounts
/// of one file system have the same number.
pub(crate) fn mount_of(path: &Path) -> Option<u64> {
    match statx(CWD, path, AtFlags::empty(), StatxFlags::MNT_ID) {
        Ok(file) if file.stx_mask & StatxFlags::MNT_ID.bits() != 0 => Some(file.stx_mnt_id),
        _ => Some(path.metadata().ok()?.dev()),
    }
}

/// Turns off the `TCP_USER_TIMEOUT` with which reqwest gives up on a silent server after 30 s.
pub(crate) fn without_user_timeout(client: reqwest::ClientBuilder) -> reqwest::ClientBuilder {
    client.tcp_user_timeout(None)
}

/// Limits the unsent bytes that the kernel buffers for each connection of a listener.
pub(crate) fn limit_unsent_bytes(listener: &SockRef<'_>, bytes: u32) {
    // Ignore errors: some sandboxes lack this option, and the kernel then just buffers more.
    _ = listener.set_tcp_notsent_lowat(bytes);
}

/// Returns the kernel's table of Unix sockets for all users. Each line describes one socket and
/// ends with the socket's path.
pub(crate) fn unix_socket_table() -> String {
    String::from_utf8_lossy(&fs::read("/proc/net/unix").unwrap_or_default()).into_owned()
}

/// Reads a PID from the given field of `/proc/self/stat`. Fields are numbered from 0, starting
/// after the program name.
fn id_in_stat(field: usize) -> Option<Pid> {
    let stat = fs::read_to_string("/proc/self/stat").ok()?;
    // Split at the last `)` because the parenthesized program name can contain any character.
    let (_, after_name) = stat.rsplit_once(')')?;
    let id = after_name.split_whitespace().nth(field)?;
    Pid::from_raw(id.parse().ok()?)
}

/// Registers a file descriptor with the runtime.
#[allow(
    deprecated,
    reason = "the replacement is unsafe, and ownership already keeps the descriptor open"
)]
fn register(fd: OwnedFd) -> io::Result<AsyncFd<OwnedFd>> {
    AsyncFd::with_interest(fd, Interest::READABLE)
}
