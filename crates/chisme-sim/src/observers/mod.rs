//! Observers that check invariants, collect metrics and record a run's history.
//!
//! Most submodules implement [`Observer`](crate::world::Observer):
//!
//! - `event_order` and `resource_limits` check each node's events and resource usage.
//! - `truth` has the rule for correct views. `judge` applies it throughout a run and collects
//!   `detections`, and `convergence` applies it after the faults.
//! - `deliveries` checks message delivery, and `views` checks that a cluster is complete.
//! - `lone_node` checks what `publish` returns on a node without peers.
//! - `invariants` checks events across nodes, and holds the run's `figures`.
//! - `downs` attributes Down events to faults, and `traffic` counts datagrams.
//! - `leadership` and `lookups` measure what the faults do to the job and to the service.
//! - `recorder` keeps the history for the playground.

pub(crate) mod convergence;
mod deliveries;
mod detections;
mod downs;
mod event_order;
mod figures;
mod invariants;
mod judge;
mod leadership;
mod lone_node;
mod lookups;
mod recorder;
mod resource_limits;
mod traffic;
mod truth;
pub(crate) mod views;

pub(crate) use deliveries::Deliveries;
pub(crate) use downs::{DownsByFault, Effect, Window};
pub(crate) use event_order::{EventOrder, check_snapshots};
pub use figures::{Answers, DetectionTime, FaultDowns, Figures, Impact, ImpactKind, JobFigures};
pub(crate) use invariants::Invariants;
pub(crate) use judge::Judge;
pub(crate) use leadership::Leadership;
pub(crate) use lone_node::LonePublishes;
pub(crate) use lookups::Lookups;
pub(crate) use recorder::Recorder;
pub use recorder::{Change, Flight, ProcessChange, Receipt, Seen};
pub(crate) use resource_limits::{UsageLimits, check_all_queues};
pub use traffic::Traffic;
pub(crate) use traffic::TrafficMeter;
pub use truth::{Expected, Truth};
