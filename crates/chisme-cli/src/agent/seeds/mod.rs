//! The agent's own sources of seeds, beyond the DNS names and addresses that the library resolves.

mod command; // seeds from the output of a command
pub(crate) mod saved_peers;
pub(crate) mod sources; // creates a source for each `file:` and `exec:` value of `--connect`
