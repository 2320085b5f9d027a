//! Shares a listener fairly between client addresses. The HTTP API, the control socket and DNS over
//! TCP all use this.
//!
//! - `connections`: at the connection or memory limit, the heaviest address loses a connection.
//! - `clients`: when the accept queue is long, addresses that have their fair share are refused.
//! - `worker`: expensive work runs on a worker thread, round-robin by address.
//! - `descriptors`: some file descriptors are reserved for the rest of the agent.
//!
//! `--http` and `--dns` each have a dedicated I/O thread (`socket`), so their clients do not delay
//! the thread that runs health checks and leases.

pub(crate) mod clients;
mod connections;
pub(crate) mod descriptors;
pub(crate) mod socket;
pub(crate) mod source;
mod worker;
