//! Polls conditions with a deadline so that tests need no fixed sleeps.

use std::thread;
use std::time::{Duration, Instant};

/// The timeout for every wait. It only guards against hangs, so it is far longer than any step
/// takes on a busy machine.
pub(crate) const DEADLINE: Duration = secs(120);

/// The minimum polling interval.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Shorthand for [`Duration::from_secs`].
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

/// Waits until `poll` returns a value.
///
/// # Panics
/// If that takes longer than [`DEADLINE`]. The message contains `what`.
#[track_caller]
pub(crate) fn until_some<T>(what: &str, mut poll: impl FnMut() -> Option<T>) -> T {
    let end = Instant::now() + DEADLINE;
    loop {
        let started = Instant::now();
        if let Some(found) = poll() {
            return found;
        }
        assert!(Instant::now() < end, "after {DEADLINE:?} still waiting until {what}");
        sleep_after_poll(started);
    }
}

/// Repeatedly asserts `invariant` for the duration `span`. Only use it for invariants that hold no
/// matter how slow the machine is.
///
/// # Panics
/// As soon as `invariant` returns false. The message contains `what`.
#[track_caller]
pub(crate) fn holds_for(what: &str, span: Duration, mut invariant: impl FnMut() -> bool) {
    let end = Instant::now() + span;
    loop {
        let started = Instant::now();
        assert!(invariant(), "it should hold that {what}");
        // The last check begins after the span, so that a slow machine cannot skip its end.
        if started >= end {
            return;
        }
        sleep_after_poll(started);
    }
}

/// Sleeps at least as long as the last poll took. Polls often spawn a process, so running them back
/// to back would starve the agents of CPU.
fn sleep_after_poll(started: Instant) {
    thread::park_timeout(POLL_INTERVAL.max(started.elapsed()));
}
