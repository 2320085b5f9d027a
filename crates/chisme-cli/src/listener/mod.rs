//! Shares a listener fairly between client addresses. The HTTP API, the control socket and DNS over TCP all use this.
//!
//! | resource | rule | module |
//! |---|---|---|
//! | connections, and memory for responses | at the limit, the address that uses most loses a connection | `connections` |
//! | the queue of new connections | if it is long, addresses that have their share are refused | `clients` |
//! | processor time | expensive work runs on a worker thread, and addresses take turns | `worker` |
//! | file descriptors | connections leave some to the rest of the agent | `descriptors` |
//!
//! `--http` and `--dns` also have a thread each for their sockets (`socket`). So their clients run no code on the
//! thread of health checks and leases.

pub(crate) mod clients;
mod connections;
pub(crate) mod descriptors;
pub(crate) mod socket;
pub(crate) mod source;
mod worker;
