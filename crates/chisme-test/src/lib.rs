//! Tests code that embeds a chisme node: runs real nodes on a simulated network, in virtual time.
//! The same random seed gives the same run.
//!
//! Add this crate as a dev-dependency. It is experimental and has its own version, so its API may
//! change in any release.
//!
//! Nodes run on simulated hosts. Everything else stays as in production: the same
//! [`Cluster`](chisme::Cluster), the same code behind it, and the same bytes on the network.
//!
//! - To test a function that takes members or instances, build them with [`fixtures`].
//! - To test what nodes see, use a [`Network`] in `#[tokio::test(start_paused = true)]`.
//!
//! The faults of a network affect only the nodes. To crash whole processes and cut their TCP
//! connections, use the crate `chisme-faults`.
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
//! For a run to repeat, your own code must not add nondeterminism:
//!
//! - Use one thread, and [`cookie`] instead of `Cookie::random()`.
//! - Write `biased;` in `tokio::select!`, which otherwise polls its branches in random order.
//! - Do not depend on the order of a `HashMap`, or on the order in which `tokio::sync::watch` wakes
//!   several tasks.
//! - Name hosts with [`Builder::seed`](chisme::Builder::seed). A seed file is read from the real
//!   disk, outside simulated time.
//! - Read the time from `tokio::time::Instant`.

// The modules are listed from the lowest layer to the highest. Each may import only from lower
// layers, as enforced by `tests/architecture`.

// Layer 1: values, and the network of the nodes.
pub mod fixtures; // members and snapshots without a node
mod links; // hosts, datagrams and lifelines

// Layer 2: the platform on which a node runs.
mod host;

// Layer 3: what tests and chisme-faults use.
#[doc(hidden)]
pub mod internal;
mod network; // adds hosts, and injects faults

use chisme::Cookie;
pub use host::Host;
pub use network::Network;

/// Returns a fixed cookie. It is not secret, so use it only in tests.
pub fn cookie() -> Cookie {
    Cookie::new(&"7e57".repeat(16)).expect("64 hexadecimal digits are a cookie")
}
