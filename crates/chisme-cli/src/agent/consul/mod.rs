//! Consul's definitions of services and checks, as its clients send them and its files hold them.

pub(crate) mod check_status; // Consul's three check states
pub(crate) mod definition; // one service or check
pub(crate) mod files; // all definitions in the configuration directory
