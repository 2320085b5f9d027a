//! Seeds from DNS, against a real server on loopback that changes its records, lies, does not
//! answer, or stops.

mod bootstrap;
mod lookup;
mod name_server;
mod sources;

/// This test needs namespaces and glibc.
#[cfg(target_os = "linux")]
#[path = "."]
mod linux {
    mod glibc_parity;
}

/// The deadline of every wait. It only ends a test that hangs.
const DEADLINE: std::time::Duration = std::time::Duration::from_secs(120);
