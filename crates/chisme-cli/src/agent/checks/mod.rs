//! Runs health checks. `schedule` repeats a check, and `probe` runs it once, with one module per network protocol.
//! `published` verifies that the service also listens on its published address.

#[cfg(feature = "grpc")]
mod grpc;
mod http;
mod probe;
pub(crate) mod published;
pub(crate) mod schedule;
pub(crate) mod tcp;
mod tls;
