//! Diagnostics: node counters, and the reasons why a peer was unreachable or rejected.

pub use chisme_proto::{
    ContactReport, ContactResult, Counters, Greeting, NodeStatus, Refusal, Rejection, VersionRange,
    Warning,
};

pub use crate::cluster::handle::ConnectReport;
pub use crate::view::status::Status;
