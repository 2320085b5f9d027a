//! The DNS server: answers queries for services and members under the names that Consul uses.
//!
//! `server` passes a message to `responder`. `query` parses it, `zone` chooses the records, and
//! `response` encodes them. `directory` looks up services and members by their DNS `names`.
//! `rate_limit` prevents amplification attacks, and `host_cache` resolves the host names of
//! services. `static_zone` serves the demo's records.

mod directory;
#[cfg(feature = "fuzzing")]
pub(crate) mod fuzzing;
mod host_cache;
mod names;
mod query;
mod rate_limit;
mod responder;
mod response;
mod server;
pub(crate) mod static_zone;
#[cfg(test)]
mod tests;
mod zone;

pub(crate) use self::names::{host_name, notes};
pub(crate) use self::server::Server;
