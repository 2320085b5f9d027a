//! Terminates orphaned processes left behind by a program under `chisme run`.

use std::collections::BTreeSet;
use std::io;
use std::thread::sleep;
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, WaitOptions, kill_process, wait};

use super::os;

/// How long to wait for a killed process to exit. Even SIGKILL does not terminate a process while
/// it is stuck in disk I/O.
const REAP_TIMEOUT: Duration = Duration::from_secs(10);
const REAP_INTERVAL: Duration = Duration::from_millis(10);

/// Tracks the orphaned descendants of this process.
///
/// On Linux, this finds all orphans. On other systems, it finds only those in the process groups
/// that the caller specifies.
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
        let mut running = os::orphans(groups);
        running.retain(|process| !self.unrelated.contains(process));
        running
    }

    /// Sends SIGTERM to all orphans, followed by SIGKILL after `timeout`. Rescans until none are
    /// left because the children of a terminated process become orphans in turn.
    pub(crate) fn terminate(&self, groups: &[Pid], timeout: Duration) {
        let start = Instant::now();
        let mut signalled = BTreeSet::new();
        while start.elapsed() < timeout + REAP_TIMEOUT {
            let running = self.running(groups);
            if running.is_empty() {
                return;
            }
            let is_late = start.elapsed() >= timeout;
            let signal = if is_late { Signal::KILL } else { Signal::TERM };
            for orphan in running {
                if is_late || signalled.insert(orphan.as_raw_pid()) {
                    // Ignore errors, since the orphan may have exited in the meantime.
                    _ = kill_process(orphan, signal);
                }
            }
            sleep(REAP_INTERVAL);
        }
    }
}
