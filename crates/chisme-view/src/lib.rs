#![doc = include_str!("../README.md")]
//!
//! # API overview
//!
//! A [`Snapshot`] is a point-in-time view of the members. Each [`Member`] has tags and services,
//! and an [`Instance`] is one service on one member. [`select`] chooses among members and
//! instances. [`Health`] reports the node's connectivity.

#![cfg_attr(docsrs, feature(doc_cfg))]

// The modules, from the bottom up. Each imports only lower layers (`tests/architecture`).

// Layer 1: the round-trip times and random numbers that all members share.
mod context;

// Layer 2: one member.
mod member;

// Layer 3: one service of a member.
mod instance;

// Layer 4: load balancing and sharding.
pub mod select;

// Layer 5: all members.
mod snapshot;

// Layer 6: what is derived from a snapshot.
mod health;
#[cfg(feature = "serde")]
pub mod json;

pub use chisme_proto::{DownCause, DownReason, Endpoints, Reachability, Record, Service};
pub use context::NodeContext;
pub use health::Health;
pub use instance::Instance;
pub use member::Member;
pub use snapshot::Snapshot;
