//! The subset of Consul's HTTP API that service discovery clients use, mapped onto the agent's registry and catalog.
//!
//! | file | subject |
//! |---|---|
//! | `agent`, `catalog`, `health` | the handlers of `/v1/agent` and `/v1/status`, `/v1/catalog`, and `/v1/health` |
//! | `definition`, `parameters`, `rows` | the request bodies, the query strings, and the responses |
//! | `check_status` | Consul's three check states |
//! | `blocking_query` | requests that wait for a change |
//! | `unsupported` | the error response for the rest of the API |

pub(super) mod agent;
mod blocking_query;
pub(super) mod catalog;
mod check_status;
mod definition;
pub(super) mod health;
mod parameters;
mod rows;
pub(super) mod unsupported;
