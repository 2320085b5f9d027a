//! `chisme agent`: starts the node and its servers, and stops them again.
//!
//! `start` has the order of the start-up, and `shutdown` waits for the end. The other modules are steps and background tasks of
//! `start`.

mod address_changes;
pub(crate) mod check_config;
mod control_socket;
mod dir_watcher;
mod event_output;
mod node_builder;
mod peer_marker;
mod shutdown;
mod siblings;
pub(crate) mod start;
