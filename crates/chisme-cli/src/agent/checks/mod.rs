//! Runs health checks. `schedule` repeats a check, and `probe` runs it once, with a file for each network protocol.
//! `published` makes sure that clients reach what the check has reached.

#[cfg(feature = "grpc")]
mod grpc;
mod http;
mod probe;
pub(crate) mod published;
pub(crate) mod schedule;
mod tcp;
mod tls;
