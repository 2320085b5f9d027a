//! `chisme agent`: starts and stops the node and its servers.
//!
//! `start` defines the startup order, and `shutdown` waits for the node to stop. The other modules
//! are startup steps and background tasks.

mod address_changes;
pub(crate) mod check_config;
mod configuration;
mod control_socket;
mod data_dir;
mod dir_watcher;
mod event_output;
mod node_builder;
mod peer_marker;
mod reload;
mod shutdown;
mod siblings;
pub(crate) mod start;
mod status_line;
