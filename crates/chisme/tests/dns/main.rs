//! Tests DNS seeds against a real name server on loopback, which changes its records, sends bad
//! responses, drops queries or stops.

mod bootstrap;
mod lookup;
mod name_server;
mod sources;

// Linux only, because the test needs namespaces and glibc.
#[cfg(all(target_os = "linux", not(chisme_portable)))]
mod glibc_parity;

/// The timeout for every wait. Deliberately generous, since it only guards against hangs.
const DEADLINE: std::time::Duration = std::time::Duration::from_secs(120);
