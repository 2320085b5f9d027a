//! The subset of Consul's HTTP API that service discovery clients use, mapped onto the agent's
//! registry and catalog.

pub(super) mod agent; // handlers for `/v1/agent` and `/v1/status`
mod blocking_query; // requests that wait for a change, and share their response
pub(super) mod catalog; // handlers for `/v1/catalog`
pub(super) mod health; // handlers for `/v1/health`
mod parameters; // query strings
mod rows; // responses
#[cfg(test)]
mod tests;
pub(super) mod unsupported; // the error response for the rest of the API
