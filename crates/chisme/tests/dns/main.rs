//! Seeds from DNS, against a real server on loopback that changes its records, lies, does not
//! answer, or stops.

mod bootstrap;
mod glibc_parity;
mod lookup;
mod name_server;
mod sources;

/// The deadline of every wait. It only ends a test that hangs.
const DEADLINE: std::time::Duration = std::time::Duration::from_secs(120);
