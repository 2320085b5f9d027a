//! Finds and loads the scenarios given on the command line.
//!
//! The `catalog` contains the files of a folder and the built-in scenarios. `lookup` resolves an
//! argument, `load` reads the scenario, and `replay_command` builds the command that replays a run.

mod catalog;
pub(crate) mod load;
mod lookup;
pub(crate) mod replay_command;
