#![doc = include_str!("../README.md")]
//!
//! # Map
//!
//! A [`Snapshot`] has the members at one moment. Each [`Member`] has its tags and services, and an [`Instance`] is one
//! service of one member. [`select`] chooses among members and instances. [`Health`] tells how well the node reaches
//! others.

#![cfg_attr(docsrs, feature(doc_cfg))]

mod health;
mod instance;
#[cfg(feature = "serde")]
pub mod json;
mod member;
mod rtt;
pub mod select;
mod snapshot;

pub use chisme_proto::{Endpoints, Record, Service};
pub use health::Health;
pub use instance::Instance;
pub use member::Member;
pub use rtt::RoundTrips;
pub use snapshot::Snapshot;
