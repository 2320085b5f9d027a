//! How programs register services, and how existing software discovers them.

mod consul_api;
mod dns_server;
mod run_command;
