//! Limits how many tests run nodes at once, because macOS allows a process only 256 open files.

use std::sync::{Condvar, Mutex};

/// The largest test opens 85 files, and the others up to 45.
const MAX_RUNNING: usize = 4;

static RUNNING: Mutex<usize> = Mutex::new(0);
static TURN_ENDED: Condvar = Condvar::new();

thread_local! {
    /// Lasts until the test's thread exits.
    static TURN: Turn = Turn::wait();
}

/// Waits until this test may open sockets. Repeated calls on a thread return immediately.
pub(crate) fn wait_for_turn() {
    TURN.with(|_| ());
}

struct Turn;

impl Turn {
    fn wait() -> Self {
        let running = RUNNING.lock().expect("no holder panics");
        let running = TURN_ENDED.wait_while(running, |running| *running == MAX_RUNNING);
        *running.expect("no holder panics") += 1;
        Self
    }
}

impl Drop for Turn {
    fn drop(&mut self) {
        *RUNNING.lock().expect("no holder panics") -= 1;
        TURN_ENDED.notify_one();
    }
}
