//! Lets programs that know other systems find the services of the cluster: Prometheus by its HTTP service discovery, and the
//! clients of Consul, such as Traefik, by the part of Consul's API that they read.
//!
//! `entries` selects services from a snapshot, `prometheus` and `consul` give them the form that these programs know, `query`
//! reads the parameters of a client of Consul, and `changes` lets it wait. The listeners of `api` have these paths, too, so the
//! same clients may read them.

mod blocking_query;
mod parameters;
mod rows;

use std::sync::Arc;

use axum::Router;
use axum::routing::{MethodRouter, get};

use self::rows::{CatalogRow, CheckRow, HealthRow};
use super::prometheus_sd;
use crate::agent::state::AgentState;

/// The state that the handlers share.
#[derive(Clone)]
pub(crate) struct Discovery {
    pub(super) agent: Arc<AgentState>,
}

/// Returns the paths of this module for a listener.
pub(crate) fn router<S: Clone + Send + Sync + 'static>(agent: Arc<AgentState>) -> Router<S> {
    let mut router = Router::new();
    for (path, methods) in routes() {
        router = router.route(path, methods);
    }
    router.with_state(Discovery { agent })
}

/// Returns each path with its methods. The description of the API has the same paths.
pub(crate) fn routes() -> Vec<(&'static str, MethodRouter<Discovery>)> {
    vec![
        ("/v1/prometheus", get(prometheus_sd::targets)),
        ("/v1/prometheus/{*name}", get(prometheus_sd::targets_of_service)),
        ("/v1/agent/self", get(rows::agent)),
        ("/v1/catalog/services", get(rows::services)),
        ("/v1/catalog/service/{*name}", get(rows::rows::<CatalogRow>)),
        ("/v1/health/service/{*name}", get(rows::rows::<HealthRow>)),
        ("/v1/health/state/any", get(rows::rows::<CheckRow>)),
    ]
}
