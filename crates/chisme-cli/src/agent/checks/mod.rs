//! Runs health checks. `schedule` repeats a check, and `probe` runs it once, with one module per network protocol.
//! `published` verifies that the service also listens on its published address, and `location`
//! finds services that run on the host of the agent's container.

#[cfg(feature = "grpc")]
mod grpc;
mod http;
pub(crate) mod location;
mod probe;
pub(crate) mod published;
pub(crate) mod schedule;
pub(crate) mod tcp;
mod tls;
