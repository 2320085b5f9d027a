//! Process control and notifications on Linux: `prctl`, `/proc`, inotify and pidfd.

use std::mem::MaybeUninit;
use std::os::fd::OwnedFd;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::{fs, io};

use rustix::fs::inotify::{self, CreateFlags, WatchFlags};
use rustix::process::{
    DumpableBehavior, Pid, PidfdFlags, Signal, getpid, kill_process, pidfd_open,
    set_child_subreaper, set_dumpable_behavior, set_parent_process_death_signal,
};
use signal_hook::low_level::siginfo::Origin;
use socket2::SockRef;
use tokio::io::Interest;
use tokio::io::unix::AsyncFd;

/// The maximum number of events that are discarded at once: the default length of the kernel's queue.
const MAX_EVENTS: usize = 16_384;

/// Reports when entries of directories are created, written, renamed or removed.
pub(crate) struct DirWatch(AsyncFd<OwnedFd>);

impl DirWatch {
    /// Fails if the user has reached `fs.inotify.max_user_instances`.
    pub(crate) fn new() -> io::Result<Self> {
        let fd = inotify::init(CreateFlags::NONBLOCK | CreateFlags::CLOEXEC)?;
        Ok(Self(register(fd)?))
    }

    /// Watches a directory until it is removed. Adding it again changes nothing.
    pub(crate) fn add(&self, dir: &Path) -> io::Result<()> {
        let entries =
            WatchFlags::CREATE | WatchFlags::CLOSE_WRITE | WatchFlags::DELETE | WatchFlags::MOVE;
        let itself = WatchFlags::DELETE_SELF | WatchFlags::MOVE_SELF;
        inotify::add_watch(&self.0, dir, entries | itself)?;
        Ok(())
    }

    /// Waits for an event, and discards those that have arrived. Ignores entries for which
    /// `is_relevant` returns false, unless they are deleted. Cancel safe.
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
                // Events about the directory itself, and an overflow of the queue, have no name.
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

/// Sends `signal` to this process when its parent exits, also after an `exec`. The parent may have exited before the call.
pub(crate) fn signal_on_parent_exit(signal: Signal) -> io::Result<()> {
    Ok(set_parent_process_death_signal(Some(signal))?)
}

/// Makes the program of a supervisor the leader of a process group, as a shell or systemd would.
pub(crate) fn set_program_group(program: &mut Command) {
    program.process_group(0);
}

/// Kills the supervisor of a leader. The kernel then kills its program.
pub(crate) fn kill_supervisor(supervisor: Pid) {
    _ = kill_process(supervisor, Signal::KILL);
}

/// Returns whether the terminal has sent a signal, as for Ctrl-C. Such a signal has no sending process.
pub(crate) fn is_from_terminal(signal: &Origin) -> bool {
    signal.process.is_none()
}

/// Returns whether `sender` has sent a signal.
pub(crate) fn may_be_from(signal: &Origin, sender: Option<Pid>) -> bool {
    signal.process.and_then(|process| Pid::from_raw(process.pid)) == sender
}

/// Makes this process the parent of all descendants that lose theirs.
pub(crate) fn adopt_orphans() -> io::Result<()> {
    Ok(set_child_subreaper(Some(getpid()))?)
}

/// Returns the children of this process, which include the adopted orphans of any process group.
pub(crate) fn orphans(_groups: &[Pid]) -> Vec<Pid> {
    let mut children = Vec::new();
    for task in fs::read_dir("/proc/self/task").into_iter().flatten().flatten() {
        let list = fs::read_to_string(task.path().join("children")).unwrap_or_default();
        let ids = list.split_whitespace().filter_map(|id| Pid::from_raw(id.parse().ok()?));
        children.extend(ids);
    }
    children
}

/// Returns the process group of this process. None if the group belongs to another PID namespace, which rustix's `getpgrp`
/// does not allow for.
pub(crate) fn process_group() -> Option<Pid> {
    id_in_stat(2)
}

/// Waits until the session leader of this process has exited.
///
/// # Errors
/// At once, if the leader does not exist or cannot be watched.
pub(crate) async fn session_leader_exit() -> io::Result<()> {
    let leader = id_in_stat(3).ok_or(io::ErrorKind::NotFound)?;
    let pidfd = register(pidfd_open(leader, PidfdFlags::empty())?)?;
    pidfd.readable().await.map(drop)
}

/// Returns whether this process ignores SIGHUP, as `nohup` arranges it.
pub(crate) fn ignores_hangup() -> bool {
    let status = fs::read_to_string("/proc/self/status").unwrap_or_default();
    let ignored = status.lines().find_map(|line| line.strip_prefix("SigIgn:"));
    let ignored = ignored.and_then(|mask| u64::from_str_radix(mask.trim(), 16).ok()).unwrap_or(0);
    ignored >> (Signal::HUP.as_raw() - 1) & 1 == 1
}

/// Returns a path that starts this program again, even if an upgrade has replaced its file.
pub(crate) fn own_executable() -> io::Result<PathBuf> {
    let path = std::env::current_exe()?;
    Ok(if path.exists() { path } else { "/proc/self/exe".into() })
}

/// Prevents core dumps, which would contain the cookie. Other processes of the same user cannot read the memory either.
pub(crate) fn disable_core_dumps() {
    set_dumpable_behavior(DumpableBehavior::NotDumpable).expect("Linux accepts this value");
}

/// Limits the unsent bytes that the kernel buffers for each connection of a listener.
pub(crate) fn limit_unsent_bytes(listener: &SockRef<'_>, bytes: u32) {
    // Some sandboxes lack this option. Then the kernel only buffers more.
    _ = listener.set_tcp_notsent_lowat(bytes);
}

/// Returns one line for each Unix socket of any user, which ends with its path.
pub(crate) fn unix_socket_table() -> String {
    String::from_utf8_lossy(&fs::read("/proc/net/unix").unwrap_or_default()).into_owned()
}

/// Returns a process id from `/proc/self/stat`. `field` counts from the one after the program name.
fn id_in_stat(field: usize) -> Option<Pid> {
    let stat = fs::read_to_string("/proc/self/stat").ok()?;
    // The name of the program stands in brackets, and may contain anything.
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
