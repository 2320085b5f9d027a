//! Runs scenarios, either once or across many seeds and parameters.

mod error_log; // collects the errors that nodes log
mod expect; // compares the figures with the expectations
mod formation; // starts the cluster of a scenario
mod live; // advances a run step by step, and records its history
#[cfg(test)]
mod lossy_host_tests;
#[cfg(test)]
mod nat_tests;
pub mod outcome; // the result of a run
mod run; // runs a scenario once
pub mod sentences; // describes figures in words
#[cfg(test)]
mod service_address_tests;
mod shrink; // minimizes failing scenarios
mod summary; // aggregates their measurements
mod swarm; // generates random scenarios
mod swarm_false_downs; // decides which random scenarios may have false Downs
mod swarm_subnets; // adds subnets to some of them
mod sweep; // runs many seeds and grid points
mod targets; // compares a summary with the scenario's targets
#[cfg(test)]
mod tests;
mod topology; // builds its subnets

pub use live::{Counts, HistoryPart, Live};
pub use outcome::Point;
pub use run::run;
pub use shrink::{Patience, Shrunk, shrink};
pub use summary::{Spread, Summary};
pub use swarm::swarm;
pub use sweep::{Progress, Results, Sweep, no_longer_missed, worst};
pub use targets::{Judged, judge_targets};
