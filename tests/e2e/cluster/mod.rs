//! Several real agents: how they join, fail, leave and exchange data.

mod connect;
mod down_reasons;
mod lifelines;
mod member_limit;
mod name_conflict;
mod pubsub;
mod readiness;
mod saved_peers;
mod seed_sources;
mod tags_and_services;

// These tests need network namespaces or libfaketime.
#[cfg(all(target_os = "linux", not(chisme_portable)))]
mod bootstrap;
#[cfg(all(target_os = "linux", not(chisme_portable)))]
mod clock_skew;
#[cfg(all(target_os = "linux", not(chisme_portable)))]
mod dns_seed_faults;
#[cfg(all(target_os = "linux", not(chisme_portable)))]
mod freeze;
#[cfg(all(target_os = "linux", not(chisme_portable)))]
mod lifecycle;
#[cfg(all(target_os = "linux", not(chisme_portable)))]
mod partition;
