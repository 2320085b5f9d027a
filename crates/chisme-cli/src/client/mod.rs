//! The client side of the API: the commands that query a running agent, and what they share.
//!
//! `connection` talks HTTP over the control socket, and `requests` has a method for each operation. `lease` keeps a service
//! registered while a command runs. The other modules are about output.

mod candidacy;
mod closed_pipe;
pub(crate) mod colours;
pub(crate) mod commands;
pub(crate) mod connection;
pub(crate) mod exit_status;
mod lease;
mod notice;
mod requests;
mod tables;
