//! Converts between simulation time and the clock of a tokio runtime. Hosts may run on different
//! runtimes, whose instants cannot be compared.

use std::time::Duration;

use tokio::runtime::Handle;
use tokio::time::Instant;

#[derive(Clone, Debug)]
pub(crate) struct HostClock {
    pub(crate) runtime: Handle,
    created: Instant,
    /// The simulation time at `created`.
    pub(crate) offset: Duration,
}

impl HostClock {
    /// Returns the clock of the current runtime, `elapsed` into the simulation.
    pub(crate) fn new(elapsed: Duration) -> Self {
        Self { runtime: Handle::current(), created: Instant::now(), offset: elapsed }
    }

    pub(crate) fn now(&self) -> Instant {
        // The caller may be running on another host's runtime.
        let _runtime = self.runtime.enter();
        Instant::now()
    }

    pub(crate) fn uptime(&self) -> Duration {
        self.now() - self.created
    }

    /// Returns the simulation time.
    pub(crate) fn elapsed(&self) -> Duration {
        self.offset + self.uptime()
    }

    pub(super) fn instant_at(&self, elapsed: Duration) -> Instant {
        self.created + elapsed.saturating_sub(self.offset)
    }
}
