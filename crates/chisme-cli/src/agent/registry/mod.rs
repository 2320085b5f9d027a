//! Owns the desired state: runs its checks and timers, publishes its record, and saves it.
//!
//! | file | subject |
//! |---|---|
//! | `restore` | loads the state file and applies the configuration file, before the node starts |
//! | `handle` | [`Registry`](handle::Registry), through which the APIs read and change the state |
//! | `task` | the task that owns the state, and is the only writer of its record |
//! | `probes` | keeps one task running for each probe |
//! | `store` | the thread that writes the state file |
//! | `files` | where the state file is, and whether it predates a reboot |
//! | `locations` | detects services that run on the container's host |

pub(crate) mod files;
pub(crate) mod handle;
mod locations;
mod probes;
pub(crate) mod restore;
mod store;
mod task;
#[cfg(test)]
mod tests;
