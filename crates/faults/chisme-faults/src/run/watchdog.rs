//! Notices a process that does not become idle. Simulated time advances only when all tasks wait,
//! so the test would otherwise hang without a word.

use std::sync::Arc;
use std::sync::mpsc::{Receiver, RecvTimeoutError};
use std::time::Duration;

use crate::world::{World, print_uncaptured};

/// How much real time one tick may take.
const PATIENCE: Duration = Duration::from_secs(30);

const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Watches the run that sends its world, until it drops the sender.
pub(crate) fn watch(run: &Receiver<Arc<World>>) {
    let Some(world) = wait_for_description(run) else { return };
    let mut tick = Duration::ZERO;
    // Count polls instead of reading a clock, so that a stop in a debugger raises no alarm.
    let mut waited = Duration::ZERO;
    while matches!(run.recv_timeout(POLL_INTERVAL), Err(RecvTimeoutError::Timeout)) {
        waited = if world.now() == tick { waited + POLL_INTERVAL } else { Duration::ZERO };
        tick = world.now();
        if waited == PATIENCE {
            world.interrupt();
        }
        // A task that does not yield cannot be interrupted, and its thread borrows from the test.
        if waited == 2 * PATIENCE {
            std::process::exit(world.print_last_report());
        }
    }
}

/// Returns `None` if the description panics. It may do slow work of its own, so it has no limit.
fn wait_for_description(run: &Receiver<Arc<World>>) -> Option<Arc<World>> {
    match run.recv_timeout(PATIENCE) {
        Ok(world) => return Some(world),
        Err(RecvTimeoutError::Disconnected) => return None,
        Err(RecvTimeoutError::Timeout) => print_uncaptured(
            "The function that describes a simulation has not returned. Simulated time does not advance in it, so do async work before the search, or in a process.",
        ),
    }
    run.recv().ok()
}
