//! `chisme keys`, with a file for each subcommand. `steps`, `roster` and `warnings` serve both `rotate` and `revoke`.

pub(crate) mod list;
pub(crate) mod revoke;
mod roster;
pub(crate) mod rotate;
mod steps;
mod warnings;
