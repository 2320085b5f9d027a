//! Finds out whether a process depends on a thread that it has just started.
//!
//! Such a thread runs in real time, while simulated time races ahead. A task that waits for it
//! would time out by chance, and the report would blame the service. So before the process first
//! sleeps, each new thread gets the time to do its first work. If that wakes a task, the run fails.

use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, Mutex, OnceLock};
use std::time::{Duration, Instant};

use crate::world::lock;

/// How long the new threads of a process may stay busy, in real time, before it goes on.
const PATIENCE: Duration = Duration::from_millis(200);

/// How long a new thread waits for its process to become idle. Otherwise a quick thread could
/// answer before the task waits, and the run would fail only sometimes.
const HEAD_START: Duration = Duration::from_millis(10);

const POLL_INTERVAL: Duration = Duration::from_micros(200);

/// The threads that a process has started since it last slept. The system limits their number.
#[derive(Default)]
pub(super) struct NewThreads(Mutex<Vec<Arc<NewThread>>>);

#[derive(Default)]
pub(super) struct NewThread {
    /// Its file `stat` of proc(5), once it runs.
    status_file: OnceLock<PathBuf>,
    is_process_idle: AtomicBool,
}

impl NewThreads {
    pub(super) fn add(&self) -> Arc<NewThread> {
        let thread = Arc::default();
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
        let deadline = Instant::now() + HEAD_START;
        while !self.is_process_idle.load(Relaxed) && Instant::now() < deadline {
            std::thread::sleep(POLL_INTERVAL);
        }
        let task = std::fs::read_link("/proc/thread-self").unwrap_or_default();
        _ = self.status_file.set(PathBuf::from("/proc").join(task).join("stat"));
    }

    fn is_busy(&self) -> bool {
        let Some(file) = self.status_file.get() else { return true };
        let status = std::fs::read_to_string(file).unwrap_or_default();
        // The state follows the name. `R` means running, and `D` waiting for a disk.
        status.rsplit_once(") ").is_some_and(|(_, rest)| rest.starts_with(['R', 'D']))
    }
}
