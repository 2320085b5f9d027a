//! The part of Consul's HTTP API that discovery clients use, as a translation onto the registry and the catalog of the agent.
//!
//! | file | subject |
//! |---|---|
//! | `agent`, `catalog`, `health` | the handlers of `/v1/agent` and `/v1/status`, `/v1/catalog`, and `/v1/health` |
//! | `definition`, `parameters`, `rows` | the request bodies, the query strings, and the responses |
//! | `checks`, `check_status` | the checks that clients have registered, and the service status that follows from them |
//! | `state` | what the handlers share |
//! | `blocking_query` | requests that wait for a change |
//! | `unsupported` | the answer to all other parts of the API |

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
