//! Observers of a world: they check its invariants, measure it and record its history.
//!
//! Each one is an [`Observer`](crate::world::Observer). `event_order` checks the events of every node, `deliveries` the
//! messages, and `resource_limits` its limits. `invariants` checks the events of all nodes together, and fills the `figures`. `downs` attributes Downs to faults, `traffic` counts datagrams, and
//! `recorder` keeps the history for the playground. `views` checks whether all views are right.

mod deliveries;
mod down_cause;
mod downs;
mod event_order;
mod figures;
mod invariants;
mod recorder;
mod resource_limits;
mod traffic;
pub(crate) mod views;

pub(crate) use deliveries::Deliveries;
pub use down_cause::describe_cause;
pub(crate) use downs::{DownsByFault, Effect, Window};
pub(crate) use event_order::{Stream, check_snapshots};
pub use figures::{Detection, FaultDowns, Figures};
pub(crate) use invariants::Rules;
pub(crate) use recorder::Recorder;
pub use recorder::{Change, Flight, ProcessChange, Receipt, Seen};
pub(crate) use resource_limits::{UsageLimits, check_all_queues};
pub use traffic::Traffic;
pub(crate) use traffic::TrafficMeter;
