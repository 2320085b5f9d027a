//! The API client, and the commands that query or control a running agent.
//!
//! `connection` speaks HTTP over the control socket, and `requests` has a method for each
//! operation. `lease` and `candidacy` renew leases while a command runs, and `startup` reports to
//! systemd. The other modules handle output.

mod candidacy;
pub(crate) mod colours;
pub(crate) mod commands;
pub(crate) mod connection;
mod lease;
mod requests;
mod startup;
pub(crate) mod stdio;
mod tables;
