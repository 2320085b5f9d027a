//! chisme tells every instance of your service which other instances are up, and notices within
//! seconds when one of them fails. The instances find each other through DNS and keep each other
//! informed by gossip, so there is no central server to run. You can embed chisme in a Rust service
//! as a library, or run it as an agent beside a program in any language.
//!
//! DNS only finds the first contacts. After that, SWIM-style probes detect failures, and gossip
//! spreads the membership. The nodes share a secret, called the cookie, and authenticate every
//! datagram with an HMAC that is derived from it.
//!
//! This program prints a line whenever another copy of it comes up, fails or leaves. It also needs
//! the crates `anyhow` and `tokio`, with the feature `full`.
//!
//! ```no_run
//! use anyhow::Context;
//! use chisme::{Cluster, Event};
//! use std::time::Duration;
//!
//! #[tokio::main]
//! async fn main() -> anyhow::Result<()> {
//!     let cookie = std::env::var("CHISME_COOKIE").context("set CHISME_COOKIE")?;
//!     let cluster = Cluster::builder(format!("web-{}", std::process::id())) // a unique name
//!         .cookie(cookie.parse()?)
//!         .seed("127.0.0.1") // the first contact; in production, a DNS name
//!         .start()
//!         .await?;
//!     // Wait until this node is a member. If it is refused, this fails with the reason.
//!     cluster.wait_for_members(1, Duration::from_secs(10)).await?;
//!     println!("I am {}", cluster.name());
//!
//!     let (shutdown, node) = (chisme::shutdown_signal(), cluster.clone());
//!     tokio::spawn(async move {
//!         shutdown.await; // Ctrl-C or SIGTERM
//!         node.leave().await;
//!     });
//!
//!     let mut events = cluster.events();
//!     while let Some(event) = events.next().await {
//!         match event {
//!             Event::Snapshot(view) => view.others().for_each(|p| println!("{} is up", p.name)),
//!             Event::Up(peer) => println!("{} is up", peer.name),
//!             Event::Down(peer) => println!("{} is down", peer.name),
//!             Event::Left(peer) => println!("{} has left", peer.name),
//!             _ => {}
//!         }
//!     }
//!     Ok(())
//! }
//! ```
//!
//! Generate a cookie with `openssl rand -hex 32`, and export it as `CHISME_COOKIE` in two
//! terminals. Run the program in both, and end the second copy with `kill -9`. The first copy
//! prints:
//!
//! ```text
//! I am web-4101@laptop
//! web-4102@laptop is up
//! web-4102@laptop is down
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
//! In tests, the crate `chisme-test` runs your nodes on a simulated network.
//!
//! The chisme book (`crates/chisme-book` in the repository) has the tutorial "Embed chisme in a
//! Rust service". Its page "Guarantees" states what you can rely on, and under which conditions.
//!
//! # Cargo features
//!
//! - `dns` (default): resolves seeds with hickory, which adds SRV records and custom name servers.
//!   Without it, the system resolver finds addresses, and chisme adds 43 crates to a build with
//!   tokio's `full` feature instead of 106.
//! - `serde`: serializes names, tags, services, members and instances, and deserializes a
//!   [`Cookie`].
//! - `metrics`: reports membership, traffic and round-trip times through the `metrics` crate.
//! - `tower`: `Cluster::discover`, for tower's load balancers.
//! - `test-util`: the hook for `chisme-test`, which enables it. It is not part of the stable API.

#![cfg_attr(docsrs, feature(doc_cfg))]
#![cfg_attr(
    not(feature = "test-util"),
    allow(unreachable_pub, reason = "`test_util` exports them")
)]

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
#[cfg(feature = "test-util")]
#[doc(hidden)]
pub mod test_util;

pub use chisme_proto::{
    Change, Cookie, DEFAULT_PORT, DownCause, DownReason, IpNet, MAX_CANDIDACIES, MAX_CANDIDATES,
    MAX_OWNERS, MAX_RECORD_BYTES, MemberState, Message, NodeName, NodeState, NotReady, ParseError,
    PublishError, QuorumConflict, Reachability, Received, Service, ServiceStatus, Session,
    StopReason, Tags, TagsIter, Term,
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
pub use coordination::key_guard::KeyGuard;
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
