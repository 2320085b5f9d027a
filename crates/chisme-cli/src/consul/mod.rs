//! Translates Consul's formats to and from our own types, so that its clients and its service
//! files work with an agent. Only `lifecycle`, which assembles the agent, uses this module.

pub(crate) mod api; // Consul's HTTP API
mod check_status; // Consul's three check states
mod definition; // one service or check, as clients send it and files hold it
mod file; // the JSON of one file
pub(crate) mod files; // all definitions in the configuration directory
