//! Finds out whether a process depends on a thread that it has just started.
//!
//! Such a thread runs in real time, while simulated time races ahead. A task that waits for it
//! would time out by chance, and the report would blame the service. So before the process first
//! sleeps, each new thread gets the time to do its first work. If that wakes a task, the run fails.

use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, Mutex, OnceLock};
use std::time::{Duration, Instant};

use crate::world::lock;

/// How long a process and its new threads wait for each other while one is busy, in real time.
const PATIENCE: Duration = Duration::from_millis(200);

/// How long a parent must be blocked before its new thread begins anyway. The parent may be waiting
/// for that thread.
const BLOCKED_TIME: Duration = Duration::from_millis(10);

const POLL_INTERVAL: Duration = Duration::from_micros(200);

/// The threads that a process has started since it last slept. The system limits their number.
#[derive(Default)]
pub(super) struct NewThreads(Mutex<Vec<Arc<NewThread>>>);

#[derive(Default)]
pub(super) struct NewThread {
    /// The status file of the thread that has started it.
    parent_status_file: PathBuf,
    /// Its own status file, once it runs.
    status_file: OnceLock<PathBuf>,
    is_process_idle: AtomicBool,
}

impl NewThreads {
    /// Call this on the thread that starts the new one.
    pub(super) fn add(&self) -> Arc<NewThread> {
        let thread =
            Arc::new(NewThread { parent_status_file: status_file(), ..Default::default() });
        lock(&self.0).push(Arc::clone(&thread));
        thread
    }

    pub(super) fn is_empty(&self) -> bool {
        lock(&self.0).is_empty()
    }

    /// Waits until each new thread sleeps or has ended, and then forgets them.
    pub(super) fn settle(&self) {
        if self.is_empty() {
            return;
        }
        for thread in lock(&self.0).iter() {
            thread.is_process_idle.store(true, Relaxed);
        }
        let deadline = Instant::now() + PATIENCE;
        while lock(&self.0).iter().any(|thread| thread.is_busy()) && Instant::now() < deadline {
            std::thread::sleep(POLL_INTERVAL);
        }
        lock(&self.0).clear();
    }
}

impl NewThread {
    /// Call this on the new thread.
    pub(super) fn note_start(&self) {
        self.wait_for_process();
        _ = self.status_file.set(status_file());
    }

    /// Waits until the process is idle, because we can only see tokio wake a task then.
    fn wait_for_process(&self) {
        let deadline = Instant::now() + PATIENCE;
        let mut last_busy = Instant::now();
        while !self.is_process_idle.load(Relaxed) && Instant::now() < deadline {
            if is_busy(&self.parent_status_file) {
                last_busy = Instant::now();
            } else if last_busy.elapsed() >= BLOCKED_TIME {
                return;
            }
            std::thread::sleep(POLL_INTERVAL);
        }
    }

    fn is_busy(&self) -> bool {
        self.status_file.get().is_none_or(|file| is_busy(file))
    }
}

/// Returns the calling thread's file `stat` of proc(5).
fn status_file() -> PathBuf {
    let task = std::fs::read_link("/proc/thread-self").unwrap_or_default();
    PathBuf::from("/proc").join(task).join("stat")
}

fn is_busy(status_file: &Path) -> bool {
    let status = std::fs::read_to_string(status_file).unwrap_or_default();
    // The state follows the name. `R` means running, and `D` waiting for a disk.
    status.rsplit_once(") ").is_some_and(|(_, rest)| rest.starts_with(['R', 'D']))
}
