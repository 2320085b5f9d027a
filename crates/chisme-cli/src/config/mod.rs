//! Configuration: the command line, the configuration file and the cookie.
//!
//! `flags` defines each setting once, `file` and `file_set` read the same settings from TOML, and
//! `settings` merges and validates them.

pub(crate) mod advertised;
pub(crate) mod cookie;
pub(crate) mod dns_domain;
mod file;
pub(crate) mod file_set;
pub(crate) mod flags;
pub(crate) mod host_address;
pub(crate) mod seed_setting;
pub(crate) mod settings;
mod socket_address;
pub(crate) mod tokens;
pub(crate) mod warnings;
