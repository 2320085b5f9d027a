//! Shares a listener fairly between client addresses. The HTTP API, the control socket and DNS over
//! TCP all use this.
//!
//! `--http` and `--dns` each have a dedicated I/O thread (`socket`), so their clients do not delay
//! the thread that runs health checks and leases.

pub(crate) mod clients; // refuses addresses that have their share, while the queue is long
mod connections; // at a limit, the heaviest address loses a connection
pub(crate) mod descriptors; // reserves file descriptors for the rest of the agent
pub(crate) mod socket; // a listening socket with its own I/O thread
pub(crate) mod source; // the address by which clients are told apart
mod worker; // runs expensive work on a thread, round-robin by address
