//! The desired state of the agent's node: its tags, services and health checks, as a state machine.
//!
//! This module uses no file, socket or clock. The configuration file and both HTTP APIs parse
//! their input into a [`Change`](change::Change). The record and the state file are computed from
//! the state, and the record is never read back. `registry` owns the value and does the I/O.
//!
//! | file | subject |
//! |---|---|
//! | `state` | the value, its inputs and its next deadline |
//! | `change` | what clients can ask for, and why they may be refused |
//! | `edit` | what each change does |
//! | `service` | one service and the programs that have registered it |
//! | `check` | one health check and its last result |
//! | `step` | the time and the revision of an input |
//! | `record` | the status of each service, and the record to publish |
//! | `saved` | the format of the state file, and what replaces damaged entries |

pub(crate) mod change;
pub(crate) mod check;
mod edit;
pub(crate) mod record;
pub(crate) mod saved;
pub(crate) mod service;
pub(crate) mod state;
pub(crate) mod step;
#[cfg(test)]
mod tests;
