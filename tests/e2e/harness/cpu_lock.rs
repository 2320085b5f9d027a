//! Serializes CPU-heavy tests.
//!
//! Most tests just wait on agent timers, so `.cargo/config.toml` runs many in parallel. Browsers
//! and simulations must run one at a time, or they would starve each other and the other tests'
//! agents of CPU.

use std::cell::OnceCell;
use std::sync::{Mutex, MutexGuard, PoisonError};

static LOCK: Mutex<()> = Mutex::new(());

thread_local! {
    /// Holds the lock until the test's thread exits. By then, the test's child processes have
    /// stopped.
    static HELD: OnceCell<MutexGuard<'static, ()>> = const { OnceCell::new() };
}

/// Waits until no other CPU-heavy test is running and holds the lock until this test ends.
///
/// Must be called on the test's own thread. Repeated calls return immediately.
pub(crate) fn acquire() {
    HELD.with(|held| {
        // Ignore poisoning so that one failed test does not fail the rest.
        held.get_or_init(|| LOCK.lock().unwrap_or_else(PoisonError::into_inner));
    });
}
