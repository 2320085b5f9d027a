//! Gossip-based cluster membership and service discovery for tokio services.
//!
//! Nodes find their first peers through DNS seeds, spread updates and detect failures with SWIM,
//! and authenticate each datagram with a shared secret, the cookie.
//!
//! ```no_run
//! use chisme::{Cluster, Cookie, Event};
//!
//! # async fn run() -> Result<(), Box<dyn std::error::Error>> {
//! let cluster = Cluster::builder("web-1@10.0.0.7")
//!     .cookie(Cookie::new(&std::env::var("CHISME_COOKIE")?)?)
//!     .seed("web.default.svc.cluster.local")
//!     .start()
//!     .await?;
//! let mut events = cluster.events();
//! while let Some(event) = events.next().await {
//!     match event {
//!         Event::Snapshot(view) => {
//!             view.others().for_each(|member| println!("{} is up", member.name));
//!         }
//!         Event::Up(member) => println!("{} is up", member.name),
//!         Event::Down(member) | Event::Left(member) => println!("{} is gone", member.name),
//!         _ => {}
//!     }
//! }
//! # Ok(())
//! # }
//! ```
//!
//! # API overview
//!
//! - [`Builder`] configures and starts a node. [`Cluster`] is the handle to the running node.
//! - [`Snapshot`] is the current membership. [`MemberWatch`] streams the member list, and
//!   [`Events`] each change.
//! - [`Cluster::register`] registers a service, and [`ServiceWatch`] tracks its instances.
//! - [`select`] load-balances and shards across members and instances.
//! - [`Cluster::publish`] broadcasts a message, and [`Messages`] receives a topic.
//! - [`Cluster::lead`] elects a leader, and [`Cluster::own_keys`] assigns keys to instances.
//! - [`seed`] finds the first peers, and [`keyring`] rotates the cookie.
//! - [`Cluster::readiness`] answers a readiness probe, [`Cluster::state`] says whether the node has
//!   joined or is isolated, and [`Cluster::diagnostics`] has the details for operators.
//!
//! The crate `chisme-test` runs your service under simulated faults.
//!
//! The chisme book (`crates/chisme-book` in the repository) has the tutorial "Embed chisme in a
//! Rust service". Its page "Guarantees" states what you can rely on, and under which conditions.
//!
//! # Cargo features
//!
//! - `dns` (default): resolves seeds with hickory, which adds SRV records and custom name servers.
//!   Without it, the system resolver finds addresses, and chisme adds 40 crates to a build with
//!   tokio's `full` feature instead of 104.
//! - `serde`: serializes names, tags, services, members and instances, and deserializes a
//!   [`Cookie`].
//! - `metrics`: reports membership, traffic and round-trip times through the `metrics` crate.
//! - `tower`: `Cluster::discover`, for tower's load balancers.
//! - `test-util`: the hook for `chisme-test`, which enables it. It is not part of the stable API.

#![cfg_attr(docsrs, feature(doc_cfg))]

// The modules are listed from the lowest layer to the highest. Each may import only from lower
// layers, as enforced by `tests/architecture`.

// Layer 1: errors, and the operating system.
mod error;
mod system; // threads, timer, signals

// Layer 2: the network.
mod net; // UDP, TCP, ICMP, interfaces
pub mod seed; // first contacts, from DNS and other sources

// Layer 3: the abstraction over real and simulated hosts.
mod platform;

// Layer 4: the state that the driver publishes to handles.
mod view; // members, snapshots, selection, events, status, message queues

// Layer 5: observability.
mod telemetry; // logs, metrics

// Layer 6: the task that runs the state machine of `chisme-proto`.
mod driver;

// Layer 7: the main public API.
mod cluster; // the builder and the handle

// Layer 8: features built on the main API, and re-exports of less common types.
mod coordination; // leader election, key ownership
pub mod diagnostics;
pub mod keyring;

// Layer 9: what our other crates need beyond the public API.
#[doc(hidden)]
pub mod internal;

pub use chisme_proto::{
    Change, Cookie, DEFAULT_PORT, DownCause, DownReason, Encryption, IpNet, MAX_CANDIDACIES,
    MAX_CANDIDATES, MAX_OWNERS, MAX_RECORD_BYTES, MemberState, Message, NodeName, NodeState,
    NotReady, ParseError, PublishError, QuorumConflict, Reachability, Received, Service,
    ServiceStatus, Session, StopReason, Tags, TagsIter, Term,
};
pub use cluster::builder::{Builder, StartError};
pub use cluster::event_stream::Events;
pub use cluster::handle::Cluster;
pub use cluster::list_watch::ListChange;
pub use cluster::member_watch::MemberWatch;
pub use cluster::messages::Messages;
pub use cluster::registration::Registration;
pub use cluster::services::ServiceWatch;
pub use cluster::shutdown::shutdown_signal;
#[cfg(feature = "tower")]
pub use cluster::tower_discover::Discovery;
pub use coordination::leader::{Candidacy, Leader};
pub use coordination::owners::Owners;
pub use coordination::quorum::Quorum;
pub use error::{Error, ErrorKind, Stopped};
pub use view::event::Event;
pub use view::instance::Instance;
pub use view::job::{Job, JobProblem};
pub use view::member::Member;
pub use view::select;
pub use view::snapshot::Snapshot;

/// Runs the README examples as doc tests.
#[cfg(doctest)]
#[doc = include_str!("../README.md")]
struct Readme;
