//! Observers that check invariants, collect metrics and record a run's history.
//!
//! Most submodules implement [`Observer`](crate::world::Observer):
//!
//! - `event_order` and `resource_limits` check each node's events and resource usage.
//! - `deliveries` checks message delivery, and `views` checks convergence.
//! - `invariants` checks events across nodes, and fills in `figures`.
//! - `downs` attributes Down events to faults, and `traffic` counts datagrams.
//! - `recorder` keeps the history for the playground.

mod deliveries;
mod downs;
mod event_order;
mod figures;
mod invariants;
mod recorder;
mod resource_limits;
mod traffic;
pub(crate) mod views;

pub(crate) use deliveries::Deliveries;
pub(crate) use downs::{DownsByFault, Effect, Window};
pub(crate) use event_order::{EventOrder, check_snapshots};
pub use figures::{Detection, FaultDowns, Figures};
pub(crate) use invariants::Invariants;
pub(crate) use recorder::Recorder;
pub use recorder::{Change, Flight, ProcessChange, Receipt, Seen};
pub(crate) use resource_limits::{UsageLimits, check_all_queues};
pub use traffic::Traffic;
pub(crate) use traffic::TrafficMeter;
