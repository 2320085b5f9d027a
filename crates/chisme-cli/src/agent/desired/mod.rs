//! The desired state of the agent's node: its tags, services and health checks, as a state machine.
//!
//! This module performs no I/O and reads no clock. Input from the configuration file and both HTTP
//! APIs is parsed into a [`Change`](change::Change). The record and the state file are derived from
//! the state, and the record is never read back. `registry` owns the state and performs the I/O.
//!
//! | file | subject |
//! |---|---|
//! | `state` | the state machine, its inputs and its next deadline |
//! | `change` | client requests, and the reasons for refusing them |
//! | `edit` | what each change does |
//! | `service` | one service and the programs that have registered it |
//! | `check` | one health check and its last result |
//! | `step` | the time and the revision of an input |
//! | `record` | the status of each service, and the record to publish |
//! | `transitions` | the status changes between two states, with their causes |
//! | `saved` | the state file format, and recovery from corruption |

pub(crate) mod change;
pub(crate) mod check;
pub(crate) mod check_changes;
mod edit;
pub(crate) mod record;
pub(crate) mod saved;
pub(crate) mod service;
pub(crate) mod state;
pub(crate) mod step;
#[cfg(test)]
mod tests;
pub(crate) mod transitions;
