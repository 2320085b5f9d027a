//! What the test programs of the fault search share, and the doc tests of its guide.

pub mod tcp_script;

use std::time::Duration;

use chisme::{Cluster, StartError};
use chisme_faults::Process;

/// Starts a node as in production, with the name of its service as the seed.
pub async fn join(process: &Process, service: &str) -> Result<Cluster, StartError> {
    let builder = Cluster::builder(format!("{service}@{}", process.name()));
    builder.cookie(chisme_faults::cookie()).seed(service).start().await
}

/// Returns a duration in seconds.
pub const fn secs(count: u64) -> Duration {
    Duration::from_secs(count)
}

/// Returns a duration in milliseconds.
pub const fn millis(count: u64) -> Duration {
    Duration::from_millis(count)
}

/// Returns a duration in microseconds.
pub const fn micros(count: u64) -> Duration {
    Duration::from_micros(count)
}

// The tutorial's blocks are the files of one project, which `.ci/nightly tutorials` builds.
#[cfg(doctest)]
mod guide {
    #[doc = include_str!("../../guide/simulate-portable.md")]
    mod simulate_portable {}
    #[doc = include_str!("../../guide/simulate-postgres.md")]
    mod simulate_postgres {}
    #[doc = include_str!("../../guide/simulate-service.md")]
    mod simulate_service {}
    #[doc = include_str!("../../guide/simulation.md")]
    mod simulation {}
}
