//! The agent's HTTP API, served on the control socket and on the `--http` address.
//!
//! A request passes through `server`, `refusal_log`, `access`, `request_limits` and
//! `thread_selection`. Then `router` dispatches it to `handlers`, `consul` or `prometheus_sd`.
//! `json_list` renders long responses on demand, and `response_memory` estimates their memory use.
//! `openapi` generates `openapi.json`.

pub(crate) mod access;
mod consul;
mod errors;
mod extract;
mod handlers;
mod json_list;
#[cfg(test)]
mod openapi;
mod prometheus_sd;
mod refusal_log;
mod request_limits;
mod response_memory;
pub(crate) mod router;
pub(crate) mod server;
mod service_entries;
mod thread_selection;
