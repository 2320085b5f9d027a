//! The subcommands of `chisme-sim`, one per file.

pub(crate) mod list;
pub(crate) mod play;
pub(crate) mod replay;
pub(crate) mod run;
pub(crate) mod swarm;
