//! Finds and reads the scenarios that a command line names.
//!
//! The `catalog` contains the files of a folder and the built-in scenarios. `lookup` decides what a word stands for,
//! `load` reads it, and `replay_command` names it again in the command that repeats a run.

mod catalog;
pub(crate) mod load;
mod lookup;
pub(crate) mod replay_command;
