//! Deterministic simulation testing: runs your real service under network partitions, in virtual
//! time. The same random seed gives the same run.
//!
//! Add this crate as a dev-dependency. It is experimental and has its own version, so its API may
//! change in any release.
//!
//! Nodes run on simulated hosts. Everything else stays as in production: the same
//! [`Cluster`](chisme::Cluster), the same code behind it, and the same bytes on the network.
//!
//! - Describe the processes of your service in a [`Simulation`]. A [`Search`] then finds the faults
//!   that break it, and [`replay`] runs faults of your choice. They affect all tasks of a process,
//!   and its TCP, HTTP and gRPC calls. See the book's tutorial "Find the fault that breaks your
//!   service".
//! - To test a function that takes members or instances, build them with [`fixtures`].
//! - To test what nodes see, use a [`Network`] in `#[tokio::test(start_paused = true)]`.
//!   Its faults affect only the nodes:
//!
//! ```
//! use std::time::Duration;
//!
//! use chisme::Cluster;
//! use chisme_test::{Network, cookie};
//! use tokio::time::sleep;
//!
//! # #[tokio::main(flavor = "current_thread", start_paused = true)]
//! # async fn main() -> Result<(), Box<dyn std::error::Error>> {
//! let network = Network::new(42);
//! let mut nodes = Vec::new();
//! for host in ["a", "b", "c", "d", "e"] {
//!     let builder = Cluster::builder(format!("web@{host}")).cookie(cookie()).seed("a");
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
//! [`instances`](chisme::Cluster::instances), and the choices of
//! [`select::weighted`](chisme::select::weighted). The simulated wall clock starts at 2027-01-15
//! 08:00 UTC.
//!
//! On Linux, `use chisme_libc as _;` extends that to the sockets, clocks and random numbers of
//! ordinary code in a [`Simulation`]. Without that crate, and with a [`Network`], your own code
//! must not add nondeterminism:
//!
//! - Use one thread, and [`cookie`] instead of `Cookie::random()`.
//! - Write `biased;` in `tokio::select!`, which otherwise polls its branches in random order.
//! - Do not depend on the order of a `HashMap`, or on the order in which `tokio::sync::watch` wakes
//!   several tasks.
//! - Name hosts with [`Builder::seed`](chisme::Builder::seed). A seed file is read from the real
//!   disk, outside simulated time.
//! - Read the time from `tokio::time::Instant`.
//!
//! # Features
//!
//! - `http`: axum servers and hyper clients accept the sockets of [`net`].
//! - `tonic`: so do tonic servers and channels, and `chisme_tonic::channel` uses them by itself.
//! - `postgres`: `Simulation::postgres` adds a host with a real Postgres. Its clients need Linux.

#![cfg_attr(docsrs, feature(doc_cfg))]

// The modules are listed from the lowest layer to the highest. Each may import only from lower
// layers, as enforced by `tests/architecture`.

// Layer 1: values, and the network of the nodes.
mod escape; // what a process may not do, or does outside of the simulation
mod fault; // what can go wrong, where and when
pub mod fixtures; // members and snapshots without a node
mod links; // hosts, datagrams and lifelines

// Layer 2: why a run has failed.
mod error;

// Layer 3: the state that the processes of a run share.
mod world; // time, TCP, leases, recovery and the timeline

// Layer 4: the handle of a process.
mod process;

// Layer 5: what the user's code sees.
mod host; // the platform on which a node runs
pub mod net; // TCP without chisme-libc
mod simulation; // describes the processes of a service

// Layer 6: what the user's code sees through libc.
mod kernel;

// Layer 7: the two engines, and the interface for chisme-libc.
#[doc(hidden)]
pub mod internal;
mod network; // only nodes, on the runtime of the test
#[cfg(all(unix, feature = "postgres"))]
pub mod postgres; // the bridge to a real Postgres
mod run; // whole processes, each on its own runtime

// Layer 8: many runs.
mod search; // draws faults, shrinks them, and reports

use chisme::Cookie;
pub use error::{Error, Result};
pub use fault::{Fault, FaultKind};
pub use host::Host;
pub use network::Network;
pub use process::Process;
pub use search::report::Failure;
pub use search::{Search, replay};
pub use simulation::Simulation;

/// Returns a fixed cookie. It is not secret, so use it only in tests.
pub fn cookie() -> Cookie {
    Cookie::new(&"7e57".repeat(16)).expect("64 hexadecimal digits are a cookie")
}
