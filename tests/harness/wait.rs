//! Waits for conditions with a deadline, instead of waiting for a fixed time.

use std::thread;
use std::time::{Duration, Instant};

/// The deadline of every wait. It only ends a test that hangs, so it is far longer than any step takes on a busy machine.
pub(crate) const DEADLINE: Duration = secs(120);

/// The shortest pause between two checks of a condition.
const LOOK_EVERY: Duration = Duration::from_millis(20);

/// Returns a duration in seconds.
pub(crate) const fn secs(seconds: u64) -> Duration {
    Duration::from_secs(seconds)
}

/// Waits until `condition` returns true.
///
/// # Panics
/// If that takes longer than [`DEADLINE`]. The message contains `what`.
#[track_caller]
pub(crate) fn until(what: &str, mut condition: impl FnMut() -> bool) {
    until_some(what, || condition().then_some(()));
}

/// Waits until `look` returns a value.
///
/// # Panics
/// If that takes longer than [`DEADLINE`]. The message contains `what`.
#[track_caller]
pub(crate) fn until_some<T>(what: &str, mut look: impl FnMut() -> Option<T>) -> T {
    let end = Instant::now() + DEADLINE;
    loop {
        let started = Instant::now();
        if let Some(found) = look() {
            return found;
        }
        assert!(Instant::now() < end, "after {DEADLINE:?} still waiting until {what}");
        rest_after(started);
    }
}

/// Checks repeatedly for the time `span` that `invariant` returns true. The invariant must hold however slow the machine is.
///
/// # Panics
/// As soon as it returns false. The message contains `what`.
#[track_caller]
pub(crate) fn whenever_until(what: &str, span: Duration, mut invariant: impl FnMut() -> bool) {
    let end = Instant::now() + span;
    while Instant::now() < end {
        let started = Instant::now();
        assert!(invariant(), "it should hold that {what}");
        rest_after(started);
    }
}

/// Sleeps at least as long as a check has taken. Many checks start a process, and must leave CPU for the agents.
fn rest_after(started: Instant) {
    thread::park_timeout(LOOK_EVERY.max(started.elapsed()));
}
