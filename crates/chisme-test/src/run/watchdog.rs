//! Notices a process that does not become idle. Simulated time advances only when all tasks wait,
//! so the test would otherwise hang without a word.

use std::sync::Arc;
use std::sync::mpsc::{Receiver, RecvTimeoutError};
use std::time::Duration;

use crate::world::World;

/// How much real time one tick may take.
const PATIENCE: Duration = Duration::from_secs(30);

const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Watches the run that sends its world, until it drops the sender.
pub(crate) fn watch(run: &Receiver<Arc<World>>) {
    let Ok(world) = run.recv() else { return };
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
