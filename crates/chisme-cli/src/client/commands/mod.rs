//! The client commands. Each sends a request to a running agent and prints the answer, as text or
//! with `--json` as JSON. The exit status is 0 for success, 1 for failure, and 2 for a usage error.

pub(crate) mod connect;
pub(crate) mod events;
pub(crate) mod keys;
pub(crate) mod leaders;
pub(crate) mod members;
pub(crate) mod messages;
pub(crate) mod reload;
pub(crate) mod run;
pub(crate) mod services;
pub(crate) mod status;
pub(crate) mod tags;
pub(crate) mod wait;
pub(crate) mod watch;
