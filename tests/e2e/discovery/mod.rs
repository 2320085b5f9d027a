//! How programs register services, and how existing software discovers them.

mod agent_restart;
mod check_clients;
mod closed_ports;
mod consul_api;
mod consul_files;
mod consul_registration;
mod crashes;
mod deployment;
mod dns_server;
mod fixtures;
mod hangs;
mod health_checks;
mod outages;
mod prometheus;
mod published_address;
mod reasons;
mod reboot;
mod registration;
mod run_command;
mod service_persistence;

// These tests need several loopback addresses, or loop devices.
#[cfg(all(target_os = "linux", not(chisme_portable)))]
mod instances;
#[cfg(all(target_os = "linux", not(chisme_portable)))]
mod power_loss;
