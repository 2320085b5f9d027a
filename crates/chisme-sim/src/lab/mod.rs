//! Runs scenarios, either once or across many seeds and parameters.
//!
//! - `run` runs a scenario once and returns its `outcome`. `expect` compares the figures with the
//!   expectations, and `error_log` collects errors that nodes log.
//! - `sentences` describes the figures of the job and the service.
//! - `formation` starts the cluster of a scenario, and `topology` builds its subnets.
//! - `live` advances a run step by step and records its history.
//! - `sweep` runs many seeds and grid points. `summary` aggregates their measurements, and
//!   `targets` compares the result with the scenario's targets.
//! - `shrink` minimizes failing scenarios. `swarm` generates random scenarios, and `swarm_subnets`
//!   adds subnets to some of them. `swarm_false_downs` decides which may have false Downs.

mod error_log;
mod expect;
mod formation;
mod live;
#[cfg(test)]
mod nat_tests;
pub mod outcome;
mod run;
pub mod sentences;
#[cfg(test)]
mod service_address_tests;
mod shrink;
mod summary;
mod swarm;
mod swarm_false_downs;
mod swarm_subnets;
mod sweep;
mod targets;
#[cfg(test)]
mod tests;
mod topology;

pub use live::{Counts, HistoryPart, Live};
pub use outcome::Point;
pub use run::run;
pub use shrink::{Patience, Shrunk, shrink};
pub use summary::{Spread, Summary};
pub use swarm::swarm;
pub use sweep::{Progress, Results, Sweep, no_longer_missed, worst};
pub use targets::{Judged, judge_targets};
