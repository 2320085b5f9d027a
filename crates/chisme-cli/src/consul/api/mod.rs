//! The subset of Consul's HTTP API that service discovery clients use, mapped onto the agent's
//! registry and catalog.

pub(crate) mod agent; // handlers for `/v1/agent` and `/v1/status`
mod blocking_query; // requests that wait for a change, and share their response
pub(crate) mod catalog; // handlers for `/v1/catalog`
mod entries; // the instances that a list shows
pub(crate) mod health; // handlers for `/v1/health`
mod parameters; // query strings
mod rows; // responses
#[cfg(test)]
mod tests;
mod unsupported; // the error response for the rest of the API

use axum::routing::{get, put};

use crate::http::extract::{OtherApi, Routes};
use crate::http::handlers::members;

/// What the agent's listeners need to serve this API.
pub(crate) const API: OtherApi = OtherApi { routes, explain_unsupported: unsupported::explain };

fn routes() -> Routes {
    described_routes().into_iter().chain(other_routes()).collect()
}

/// Returns the routes that `openapi.json` describes.
pub(crate) fn described_routes() -> Routes {
    vec![
        ("/v1/agent/self", get(agent::itself)),
        ("/v1/catalog/services", get(catalog::service_names)),
        ("/v1/catalog/service/{*name}", get(catalog::service_instances)),
        ("/v1/health/service/{*name}", get(health::service)),
        ("/v1/health/state/any", get(health::any_state)),
    ]
}

/// Returns the routes that `openapi.json` omits, because Consul's documentation covers them.
fn other_routes() -> Routes {
    vec![
        ("/v1/agent/members", get(agent::members)),
        ("/v1/agent/services", get(agent::services)),
        ("/v1/agent/checks", get(agent::checks)),
        ("/v1/agent/maintenance", put(agent::node_maintenance)),
        ("/v1/agent/leave", put(members::leave)),
        ("/v1/agent/service/{id}", get(agent::service)),
        ("/v1/agent/service/register", put(agent::register_service)),
        ("/v1/agent/service/deregister/{*id}", put(agent::deregister_service)),
        ("/v1/agent/service/maintenance/{*id}", put(agent::service_maintenance)),
        ("/v1/agent/check/register", put(agent::register_check)),
        ("/v1/agent/check/deregister/{*id}", put(agent::deregister_check)),
        ("/v1/agent/check/pass/{*id}", put(agent::pass_check)),
        ("/v1/agent/check/warn/{*id}", put(agent::warn_check)),
        ("/v1/agent/check/fail/{*id}", put(agent::fail_check)),
        ("/v1/agent/check/update/{*id}", put(agent::update_check)),
        ("/v1/catalog/datacenters", get(catalog::datacenters)),
        ("/v1/catalog/nodes", get(catalog::nodes)),
        ("/v1/catalog/node/{name}", get(catalog::node)),
        ("/v1/health/checks/{*name}", get(health::checks)),
        ("/v1/health/node/{name}", get(health::node)),
        ("/v1/health/state/{state}", get(health::state)),
        ("/v1/status/leader", get(agent::leader)),
        ("/v1/status/peers", get(agent::peers)),
    ]
}
