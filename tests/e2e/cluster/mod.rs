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

/// These tests need network namespaces or libfaketime.
#[cfg(target_os = "linux")]
#[path = "."]
mod linux {
    mod bootstrap;
    mod clock_skew;
    mod dns_seed_faults;
    mod freeze;
    mod lifecycle;
    mod partition;
}
