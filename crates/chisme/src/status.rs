//! Diagnostics: the counters of a node, and why it did not reach or accept a peer.

pub use chisme_proto::{
    ContactReport, ContactResult, Counters, NodeStatus, Refusal, Rejection, VersionRange,
};

pub use crate::cluster::handle::ConnectReport;
pub use crate::view::status::Status;
