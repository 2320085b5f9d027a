//! Runs health checks. `schedule` repeats a check, and `probe` runs it once, with a file for each network protocol.

#[cfg(feature = "grpc")]
mod grpc;
mod http;
mod probe;
pub(super) mod schedule;
mod tcp;
