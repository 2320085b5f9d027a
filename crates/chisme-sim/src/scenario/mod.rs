//! Scenario files, which describe a cluster, its faults and the expected results.
//!
//! - `model` defines [`Scenario`], its nodes and their settings.
//! - `fault`, `expect`, `group` and `subnet` define faults, limits, node selectors and subnets.
//! - `parse` parses a scenario and derives variants of it.
//! - `validate` and `subnet_rules` validate a scenario, and `key_path` looks up settings by path.

mod expect;
mod fault;
mod group;
mod key_path;
mod model;
mod parse;
mod subnet;
mod subnet_rules;
pub(crate) mod validate;

pub use crate::conditions::{Answer, Burst, LateReplay, Latency, Link, Tcp};
pub(crate) use expect::{AllowedEvent, CONVERGED, Limit, QUIET, WITHOUT_LEADER};
pub use expect::{Expect, Quantiles, Target};
pub(crate) use fault::LEAVE_TIME;
pub use fault::{Attack, AttackKind, Fault, Partition, TimedFault};
pub use group::{Group, GroupError};
pub use key_path::ScenarioError;
pub(crate) use key_path::{entry, replace};
pub(crate) use model::other_tags;
pub use model::{Nodes, Override, Ranges, Scenario, Tuning};
pub use subnet::{NatTable, Subnet, SubnetChange};
