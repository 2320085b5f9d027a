//! Owns the desired state: runs its checks and timers, publishes its record, and saves it.

pub(crate) mod files; // where the state file is, and whether it predates a reboot
pub(crate) mod handle; // how the APIs read and change the state
mod locations; // detects services that run on the container's host
mod ports; // watches the ports of services without a check
mod probes; // keeps one task running for each probe
pub(crate) mod restore; // loads the state and the configuration file, before the node starts
mod store; // the thread that writes the state file
mod task; // owns the state, and is the only writer of its record
#[cfg(test)]
mod tests;
