//! Finds and reads the scenarios that a command line names.

pub(crate) mod built_in;
pub(crate) mod load;
pub(crate) mod replay_command;
