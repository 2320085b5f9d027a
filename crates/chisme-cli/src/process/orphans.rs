//! Terminates orphaned processes left behind by the program of `chisme run`.

use std::collections::BTreeSet;
use std::io;
use std::thread::sleep;
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, WaitOptions, kill_process, wait};

use super::os;

/// How long to wait for a killed process. One that waits for a disk may outlast even SIGKILL.
const REAP_TIMEOUT: Duration = Duration::from_secs(10);
const REAP_INTERVAL: Duration = Duration::from_millis(10);

/// The descendants of this process that have lost their parent.
///
/// Linux finds all of them. Other systems find those in the process `groups` that the methods take.
pub(crate) struct Orphans {
    /// Processes from before the program, such as the agent in `chisme agent & exec chisme run`.
    unrelated: Vec<Pid>,
}

impl Orphans {
    /// Starts to track orphans. Call it before the program starts.
    pub(crate) fn adopt() -> io::Result<Self> {
        os::adopt_orphans()?;
        Ok(Self { unrelated: os::orphans(os::process_group().as_slice()) })
    }

    /// Returns the orphans that still run, and reaps the others.
    pub(crate) fn running(&self, groups: &[Pid]) -> Vec<Pid> {
        while let Ok(Some(_)) = wait(WaitOptions::NOHANG) {}
        let mut running = os::orphans(groups);
        running.retain(|process| !self.unrelated.contains(process));
        running
    }

    /// Sends SIGTERM to all orphans, and SIGKILL after `timeout`. When an orphan ends, its children become orphans.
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
                    // It may have ended meanwhile.
                    _ = kill_process(orphan, signal);
                }
            }
            sleep(REAP_INTERVAL);
        }
    }
}
