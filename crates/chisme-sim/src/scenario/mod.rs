//! Scenario files, which describe a cluster, its faults and the expected results.
//!
//! - `model` defines [`Scenario`], its nodes and their settings.
//! - `fault` and `partition` define faults, `expect` limits, `group` node selectors, and `subnet`
//!   subnets.
//! - `parse` parses a scenario and derives variants of it. `hints` explains a wrong fault.
//! - `validate` and `subnet_rules` validate a scenario, and `key_path` looks up settings by path.

mod expect;
mod fault;
mod group;
mod hints;
mod key_path;
mod model;
mod parse;
mod partition;
mod subnet;
mod subnet_rules;
pub(crate) mod validate;

pub use crate::conditions::{Answer, Burst, LateReplay, Latency, Link, Tcp};
pub(crate) use expect::{AllowedEvent, CONVERGED, Limit, QUIET, WITHOUT_LEADER};
pub use expect::{Expect, Quantiles, Target};
pub(crate) use fault::LEAVE_TIME;
pub use fault::{Attack, AttackKind, Fault, TimedFault};
pub use group::{Group, GroupError};
pub use hints::FAULT_EXAMPLES;
pub use key_path::ScenarioError;
pub(crate) use key_path::{entry, replace};
pub(crate) use model::other_tags;
pub use model::{Nodes, Override, Ranges, Scenario, Tuning};
pub use partition::Partition;
pub use subnet::{NatTable, Subnet, SubnetChange};
