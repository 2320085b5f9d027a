//! Scenarios: the faults of a cluster and the expected results, as plain data that is read from a file.
//!
//! - `model` is a [`Scenario`] with its nodes and their settings. `fault` contains its faults, `expect` its limits, and
//!   `group` selects nodes. `subnet` contains networks that only some nodes share, and `subnet_rules` checks them.
//! - `parse` parses a scenario and creates variants of it, and `values` reads single values. `validate` checks numbers and
//!   groups, and `key_path` finds settings by their path.

mod expect;
mod fault;
mod group;
mod key_path;
mod model;
mod parse;
mod subnet;
mod subnet_rules;
pub(crate) mod validate;
mod values;

pub use crate::conditions::{Answer, Burst, LateReplay, Latency, Link, Tcp};
pub(crate) use expect::{CONVERGED, Limit, QUIET};
pub use expect::{Expect, Quantiles, Target};
pub(crate) use fault::LEAVE_TIME;
pub use fault::{Attack, AttackKind, Cut, Fault, TimedFault};
pub use group::{Group, GroupError};
pub use key_path::ScenarioError;
pub(crate) use key_path::{entry, replace};
pub(crate) use model::other_tags;
pub use model::{DetectorMode, Nodes, Override, Ranges, Scenario, Tuning};
pub use subnet::{NatTable, Subnet, SubnetChange};
