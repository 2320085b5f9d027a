//! Deterministic simulation testing: runs your real service under network partitions, in virtual
//! time. The same random seed gives the same run.
//!
//! Nodes run on simulated hosts. Everything else stays as in production: the same
//! [`Cluster`](crate::Cluster), the same code behind it, and the same bytes on the network.
//!
//! - With the `simulation` feature, describe the processes of your service in a `Simulation`. A
//!   `Search` then finds the faults that break it, and `replay` runs faults of your choice. They
//!   affect all tasks of a process, and its TCP, HTTP and gRPC calls. See the book's tutorial "Find
//!   the fault that breaks your service".
//! - To test what nodes see, use a [`Network`] in `#[tokio::test(start_paused = true)]`.
//!   Its faults affect only the nodes:
//!
//! ```
//! use std::time::Duration;
//!
//! use chisme::Cluster;
//! use chisme::testing::{self, Network};
//! use tokio::time::sleep;
//!
//! # #[tokio::main(flavor = "current_thread", start_paused = true)]
//! # async fn main() -> Result<(), Box<dyn std::error::Error>> {
//! let network = Network::new(42);
//! let mut nodes = Vec::new();
//! for host in ["a", "b", "c", "d", "e"] {
//!     let builder = Cluster::builder(format!("web@{host}")).cookie(testing::cookie()).seed("a");
//!     nodes.push(builder.run_on(network.host(host)).start().await?);
//! }
//! nodes[0].wait_for_members(5, Duration::from_secs(5)).await?;
//!
//! network.partition(&["a", "b"], &["c", "d", "e"]);
//! sleep(Duration::from_secs(15)).await;
//! assert_eq!(nodes[0].members().len(), 2);
//!
//! network.heal();
//! nodes[0].wait_for_members(5, Duration::from_secs(15)).await?;
//! # Ok(())
//! # }
//! ```
//!
//! # Reproducible runs
//!
//! The random seed determines the node's datagrams, events and sessions, the order of
//! [`instances`](crate::Cluster::instances), and the choices of
//! [`select::weighted`](crate::select::weighted). Your own code must not add nondeterminism:
//!
//! - Use one thread, and [`cookie`] instead of `Cookie::random()`.
//! - Write `biased;` in `tokio::select!`, which otherwise polls its branches in random order.
//! - Do not depend on the order of a `HashMap`, or on the order in which `tokio::sync::watch` wakes
//!   several tasks.
//! - Name hosts with [`Builder::seed`](crate::Builder::seed). A seed file is read from the real
//!   disk, outside simulated time.
//! - Read the time from `tokio::time::Instant`. For simulated nodes, the wall clock starts at
//!   2027-01-15 08:00 UTC.

mod host;
mod memory;
mod network;
#[cfg(feature = "simulation")]
mod simulation;

use chisme_proto::Cookie;
pub use host::Host;
pub use network::Network;
#[cfg(feature = "simulation")]
pub use simulation::{
    description::Simulation,
    error::{Error, Result},
    fault::{Fault, FaultKind},
    net,
    process::Process,
    report::Failure,
    search::{Search, replay},
};

/// Returns a fixed cookie. It is not secret, so use it only in tests.
pub fn cookie() -> Cookie {
    Cookie::new(&"7e57".repeat(16)).expect("64 hexadecimal digits are a cookie")
}
