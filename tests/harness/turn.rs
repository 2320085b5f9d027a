//! Lets tests that need much CPU run one at a time.
//!
//! Most tests wait for the timers of agents, so many of them run at once (`.cargo/config.toml`). As many browsers or simulations
//! would starve each other, and the agents of other tests.

use std::cell::OnceCell;
use std::sync::{Mutex, MutexGuard, PoisonError};

static TURN: Mutex<()> = Mutex::new(());

thread_local! {
    /// Each test has its own thread, so the turn ends with the test, after its processes have stopped.
    static HELD: OnceCell<MutexGuard<'static, ()>> = const { OnceCell::new() };
}

/// Waits until no other test has the turn, and keeps it until this test ends.
///
/// Call it on the test's own thread. Further calls return at once.
pub(crate) fn take() {
    HELD.with(|held| {
        // A test that has failed does not affect the next one.
        held.get_or_init(|| TURN.lock().unwrap_or_else(PoisonError::into_inner));
    });
}
