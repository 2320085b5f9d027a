//! Runs health checks.
//!
//! `schedule` repeats a check, and `probe` runs it once, using one module per kind of check.
//! `published` verifies that the service also listens on its published address, and `location`
//! detects services that run on the container's host. `hang` waits for a server's reaction to the
//! `port` check. `excerpt` bounds a check's output.

mod excerpt;
mod grpc;
pub(crate) mod hang;
mod http;
pub(crate) mod location;
pub(crate) mod probe;
pub(crate) mod published;
pub(crate) mod schedule;
mod script;
pub(crate) mod tcp;
mod tls;
