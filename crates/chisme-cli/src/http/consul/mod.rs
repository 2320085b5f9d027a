//! The subset of Consul's HTTP API that service discovery clients use, mapped onto the agent's registry and catalog.
//!
//! | file | subject |
//! |---|---|
//! | `agent`, `catalog`, `health` | the handlers of `/v1/agent` and `/v1/status`, `/v1/catalog`, and `/v1/health` |
//! | `definition`, `parameters`, `rows` | the request bodies, the query strings, and the responses |
//! | `checks`, `check_status` | the checks that clients have registered, and the service status that follows from them |
//! | `state` | shared handler state |
//! | `blocking_query` | requests that wait for a change |
//! | `unsupported` | the error response for the rest of the API |

pub(super) mod agent;
mod blocking_query;
pub(super) mod catalog;
mod check_status;
pub(crate) mod checks;
mod definition;
pub(super) mod health;
mod parameters;
mod rows;
mod state;
pub(super) mod unsupported;
