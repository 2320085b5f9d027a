//! Runs health checks.
//!
//! `schedule` repeats a check, and `probe` runs it once, using one module per kind of check.
//! `published` verifies that the service also listens on its published address, and `location`
//! detects services that run on the container's host. `excerpt` bounds a check's output.

mod excerpt;
mod grpc;
mod http;
pub(crate) mod location;
mod probe;
pub(crate) mod published;
pub(crate) mod schedule;
mod script;
pub(crate) mod tcp;
mod tls;
