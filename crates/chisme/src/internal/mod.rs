//! What the agent, `chisme-tonic` and the crates for testing need beyond the public API.
//!
//! **Anything here may change in any release.** The crates that use it pin this crate's version.

mod node;
pub mod platform;
mod views;

pub use chisme_proto::RESTART_GRACE;
pub use node::{BuilderExt, ClusterExt, parse_node_name, wait_until_ready};
pub use views::{InstanceExt, MemberExt, SnapshotExt};

pub use crate::cluster::handle::ConnectReport;
pub use crate::coordination::proxy::{ProxyCandidacy, ProxyTerm};
pub use crate::net::address_watch::AddressWatch;
pub use crate::seed::lookup::ResolverSettings;
pub use crate::seed::ports::{DEFAULT_DNS_PORT, DEFAULT_HTTP_PORT, ends_with_own_port};
pub use crate::seed::resolver::Resolver;
pub use crate::seed::source_set::{SeedOutcome, SeedStatus, Seeds};
pub use crate::seed::sources::{DnsSeeds, FileSeeds};
pub use crate::seed::syntax::{ParseSeedError, Seed};
pub use crate::system::os::uptime;
pub use crate::system::thread::in_background;
pub use crate::view::status::{KeyUse, Status};

/// The error of an operation on a node that has stopped.
pub const STOPPED: crate::Stopped = crate::Stopped;
