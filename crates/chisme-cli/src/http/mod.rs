//! The agent's HTTP API, served on the control socket and on the `--http` address.
//!
//! A request passes through `server`, `refusal_log`, `access`, `request_limits` and
//! `thread_selection`. Then `router` dispatches it to `handlers`, `prometheus_sd` or another API.
//! `json_list` renders long responses on demand, and `response_memory` estimates their memory use.
//! `openapi` generates `openapi.json`.

pub(crate) mod access;
pub(crate) mod errors;
pub(crate) mod extract;
pub(crate) mod handlers;
pub(crate) mod json_list;
#[cfg(test)]
pub(crate) mod openapi;
mod prometheus_sd;
mod refusal_log;
mod request_limits;
mod response_memory;
pub(crate) mod router;
pub(crate) mod server;
pub(crate) mod thread_selection;
