//! The desired state of the agent's node: its tags, services and health checks, as a state machine.
//!
//! This module performs no I/O and reads no clock. Input from the configuration file and both HTTP
//! APIs is parsed into a [`Change`](change::Change). The record and the state file are derived from
//! the state, and the record is never read back. `registry` owns the state and performs the I/O.

pub(crate) mod change; // client requests, and the reasons for refusing them
pub(crate) mod check; // one health check and its last result
pub(crate) mod check_changes; // which checks differ between two states
mod crash; // keeps a crashed program listed as failing
mod edit; // what each change does
pub(crate) mod findings; // the failing checks, for the status report
pub(crate) mod listener; // withdraws a service without a check when its port closes
pub(crate) mod record; // the status of each service, and the record to publish
mod restart; // what a restart or a reboot makes untrue
pub(crate) mod saved; // the state file format, and recovery from corruption
mod saved_service; // a service's definition in the state file
pub(crate) mod service; // one service, and the programs that have registered it
pub(crate) mod state; // the state machine, its inputs and its next deadline
pub(crate) mod step; // the time and the revision of an input
#[cfg(test)]
mod tests;
pub(crate) mod transitions; // the status changes between two states, with their causes
