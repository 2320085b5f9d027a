//! `chisme keys`, with one module per subcommand. `steps`, `roster` and `warnings` hold shared
//! code.

pub(crate) mod list;
pub(crate) mod revoke;
mod roster;
pub(crate) mod rotate;
mod steps;
mod warnings;
