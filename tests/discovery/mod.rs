//! How programs register services, and how existing software discovers them.

mod consul_api;
mod dns_server;
mod fixtures;
mod prometheus;
mod registration;
mod run_command;
mod service_persistence;
