//! Shares a listener fairly between client addresses. The HTTP API, the control socket and DNS over TCP all use this.
//!
//! | resource | rule | module |
//! |---|---|---|
//! | connections, and memory for responses | at the limit, the address that uses most loses a connection | `connections` |
//! | the accept queue | if it is long, addresses that have their share are refused | `clients` |
//! | CPU time | expensive work runs on a worker thread, round-robin by address | `worker` |
//! | file descriptors | some are reserved for the rest of the agent | `descriptors` |
//!
//! `--http` and `--dns` each have a dedicated I/O thread (`socket`), so their clients do not delay the thread that runs health
//! checks and leases.

pub(crate) mod clients;
mod connections;
pub(crate) mod descriptors;
pub(crate) mod socket;
pub(crate) mod source;
mod worker;
