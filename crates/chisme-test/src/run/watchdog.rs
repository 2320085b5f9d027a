//! Notices a process that does not become idle. Simulated time advances only when all tasks wait,
//! so the test would otherwise hang without a word.

use std::io::Write;
use std::sync::Arc;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::Duration;

use tokio::sync::Notify;

use crate::world::World;

/// How much real time one tick may take.
const PATIENCE: Duration = Duration::from_secs(30);

const POLL_INTERVAL: Duration = Duration::from_secs(1);

pub(crate) struct Watchdog {
    /// Interrupts the process that is running.
    pub(crate) alarm: Arc<Notify>,
    /// Ends the thread when it is dropped.
    _stop: mpsc::Sender<()>,
}

impl Watchdog {
    pub(crate) fn start(world: Arc<World>) -> Self {
        let (stop, stopped) = mpsc::channel();
        let alarm = Arc::new(Notify::new());
        let watchdog = Self { alarm: Arc::clone(&alarm), _stop: stop };
        std::thread::spawn(move || watch(&world, &alarm, &stopped));
        watchdog
    }
}

fn watch(world: &World, alarm: &Notify, stopped: &mpsc::Receiver<()>) {
    let mut tick = Duration::ZERO;
    // Count polls instead of reading a clock, so that a stop in a debugger raises no alarm.
    let mut waited = Duration::ZERO;
    while stopped.recv_timeout(POLL_INTERVAL) == Err(RecvTimeoutError::Timeout) {
        waited = if world.now() == tick { waited + POLL_INTERVAL } else { Duration::ZERO };
        tick = world.now();
        if waited == PATIENCE {
            alarm.notify_one();
        }
        if waited == 2 * PATIENCE {
            // A task that does not yield cannot be interrupted. Avoid `eprintln!`, whose output the
            // test harness would hold back until the test ends.
            _ = writeln!(
                std::io::stderr(),
                "the simulation with seed {} is stuck at {tick:?}: a task blocks its thread, or loops without an await",
                world.rng_seed
            );
        }
    }
}
