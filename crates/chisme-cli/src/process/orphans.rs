//! Terminates the processes that a program under `chisme run` leaves behind.

use std::collections::BTreeSet;
use std::io;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::sleep;
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, WaitOptions, kill_process, wait};

use super::os;
use crate::logging::notices::notice;

/// How long a killed process may take to exit before the user is told.
const SURVIVOR_WARNING_DELAY: Duration = Duration::from_secs(1);

/// The minimum time to wait for a killed process to exit.
const REAP_TIMEOUT: Duration = Duration::from_secs(10);

const REAP_INTERVAL: Duration = Duration::from_millis(10);
const SURVIVOR_POLL_INTERVAL: Duration = Duration::from_millis(200);

/// Processes that still exist after SIGKILL.
#[derive(Debug, thiserror::Error)]
#[error(
    "the program has not stopped: the processes {0:?} still exist after SIGKILL; check whether they wait for a disk or belong to another user"
)]
pub(crate) struct Survivors(Vec<i32>);

/// When [`kill_until_gone`] stops waiting for processes that survive SIGKILL.
#[derive(Clone, Copy)]
pub(crate) enum GiveUp<'a> {
    Never,
    /// After [`REAP_TIMEOUT`].
    AfterTimeout,
    /// After [`REAP_TIMEOUT`], once the flag is set.
    AfterTimeoutIf(&'a AtomicBool),
}

/// Tracks the orphaned descendants of this process.
///
/// On Linux, this finds all orphans. On other systems, it finds only those in the process groups
/// that the caller specifies.
#[derive(Clone)]
pub(crate) struct Orphans {
    /// Processes that must not be terminated because they were already running before the
    /// supervised program started. One example is the agent in `chisme agent & exec chisme run`.
    unrelated: Vec<Pid>,
}

impl Orphans {
    /// Starts tracking orphans. Call this before starting the program.
    pub(crate) fn adopt() -> io::Result<Self> {
        os::adopt_orphans()?;
        Ok(Self { unrelated: os::orphans(os::process_group().as_slice()) })
    }

    /// Reaps exited children and returns the orphans that are still running.
    pub(crate) fn running(&self, groups: &[Pid]) -> Vec<Pid> {
        while let Ok(Some(_)) = wait(WaitOptions::NOHANG) {}
        self.list(groups)
    }

    /// Returns the orphans without reaping any, for use while another thread waits for a child.
    pub(crate) fn list(&self, groups: &[Pid]) -> Vec<Pid> {
        let mut orphans = os::orphans(groups);
        orphans.retain(|process| !self.unrelated.contains(process));
        orphans
    }

    /// Sends SIGTERM to each process as it becomes an orphan. After `timeout`, kills all remaining
    /// descendants.
    pub(crate) fn terminate(&self, groups: &[Pid], timeout: Duration) -> Result<(), Survivors> {
        let start = Instant::now();
        let mut signalled = BTreeSet::new();
        while start.elapsed() < timeout {
            let running = self.running(groups);
            if running.is_empty() {
                return Ok(());
            }
            for orphan in running {
                if signalled.insert(orphan.as_raw_pid()) {
                    // Ignore errors, since the orphan may have exited in the meantime.
                    _ = kill_process(orphan, Signal::TERM);
                }
            }
            sleep(REAP_INTERVAL);
        }
        kill_until_gone(|| self.running(groups), GiveUp::AfterTimeout)
    }
}

/// Kills the processes that `find_roots` returns, with their descendants, until it returns none.
/// Prints a warning if that takes over a second.
///
/// Waiting for the children to become orphans would let them work on: a killed parent first frees
/// its memory, and does not exit at all while it waits for a hung disk.
///
/// # Errors
/// [`Survivors`] as soon as `give_up` allows.
pub(crate) fn kill_until_gone(
    find_roots: impl Fn() -> Vec<Pid>,
    give_up: GiveUp<'_>,
) -> Result<(), Survivors> {
    let start = Instant::now();
    let mut has_warned = false;
    loop {
        let roots = find_roots();
        if roots.is_empty() {
            return Ok(());
        }
        os::kill_trees(&roots);
        let survivors = Survivors(roots.into_iter().map(Pid::as_raw_pid).collect());
        let may_give_up = match give_up {
            GiveUp::Never => false,
            GiveUp::AfterTimeout => true,
            GiveUp::AfterTimeoutIf(flag) => flag.load(Ordering::SeqCst),
        };
        if may_give_up && start.elapsed() >= REAP_TIMEOUT {
            return Err(survivors);
        }
        if !has_warned && start.elapsed() >= SURVIVOR_WARNING_DELAY {
            notice(&survivors.to_string());
            has_warned = true;
        }
        sleep(if has_warned { SURVIVOR_POLL_INTERVAL } else { REAP_INTERVAL });
    }
}
