//! Gossip-based cluster membership for tokio services. Nodes find their first peers through DNS
//! seeds, disseminate updates and detect failures by SWIM, and authenticate each datagram with a
//! shared cookie.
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
//!         Event::Up(member) => println!("{} is up", member.name),
//!         Event::Down(member) | Event::Left(member) => println!("{} is gone", member.name),
//!         _ => {}
//!     }
//! }
//! # Ok(())
//! # }
//! ```
//!
//! # Map
//!
//! [`Builder`] has the settings and starts a node. [`Cluster`] is the handle to it: it changes tags and services, and
//! gives the current [`Snapshot`] of members and the [`Events`] that change it. [`ServiceWatch`] follows the instances of
//! one service, and [`Messages`] tell all members something. [`select`] chooses among members and instances. [`Health`] and [`Majority`] tell how well this node
//! reaches others. [`seed`] finds first contacts.

#![cfg_attr(docsrs, feature(doc_cfg))]

mod builder;
#[cfg(feature = "tower")]
mod discover;
mod driver;
mod endpoint;
mod events;
mod handle;
mod kernel;
mod keys;
mod lifeline;
mod log;
mod majority;
mod messages;
#[cfg(feature = "metrics")]
mod metrics;
mod os;
mod owners;
mod record;
mod registration;
pub mod seed;
mod services;
mod shutdown;
mod silence;
mod socket;
mod sources;
mod stream;
mod stretch;
mod thread;
mod view;

pub use builder::{Builder, StartError};
pub use chisme_proto as proto;
pub use chisme_proto::{
    ClusterName, ContactReport, ContactResult, Cookie, CookieError, Counters, DEFAULT_PORT,
    Detector, Encryption, Endpoints, IpNet, KeyId, KeyReport, MAX_ACCEPTED_KEYS, MAX_RECORD_BYTES,
    MemberKeys, MemberState, Message, MessageKind, NameError, NameKind, NodeName, NodeStatus,
    PORT_SPAN, Preset, Received, Record, RecordEdit, RecordError, Refusal, Rejection, SeedCadence,
    Service, ServiceStatus, Session, Sibling, StopReason, VersionRange,
};
#[cfg(feature = "serde")]
pub use chisme_view::form;
pub use chisme_view::{Health, Instance, Member, Snapshot, select};
#[cfg(feature = "tower")]
pub use discover::Discovery;
pub use events::{Event, Events};
pub use handle::{Cluster, ConnectError, ConnectReport, PingError, Status, Stopped, WaitError};
pub use keys::{KeyError, KeyUse};
pub use majority::Majority;
pub use messages::{Messages, PublishError};
/// For the program `chisme`.
#[doc(hidden)]
pub use os::AddressWatch;
pub use record::ChangeError;
pub use registration::Registration;
pub use services::{ServiceChange, ServiceWatch, WaitForServicesError};
pub use shutdown::shutdown_signal;
/// For the program `chisme`.
#[doc(hidden)]
pub use thread::in_background;

/// The examples of the guide are tested.
#[cfg(doctest)]
#[doc = include_str!("../README.md")]
struct Readme;
