//! The subset of Consul's HTTP API that service discovery clients use, mapped onto the agent's
//! registry and catalog.
//!
//! - `agent`: handlers for `/v1/agent` and `/v1/status`
//! - `catalog`, `health`: handlers for `/v1/catalog` and `/v1/health`
//! - `definition`, `parameters`, `rows`: request bodies, query strings and responses
//! - `check_status`: Consul's three check states
//! - `blocking_query`: requests that wait for a change, and share their response
//! - `unsupported`: the error response for the rest of the API

pub(super) mod agent;
mod blocking_query;
pub(super) mod catalog;
mod check_status;
mod definition;
pub(super) mod health;
mod parameters;
mod rows;
#[cfg(test)]
mod tests;
pub(super) mod unsupported;
