//! The part of Consul's HTTP API that Prometheus and Traefik read.
//!
//! `catalog` has the handlers, `parameters` parses their query strings, and `rows` has the JSON of their responses.

mod blocking_query;
pub(super) mod catalog;
mod parameters;
mod rows;
mod tags;
