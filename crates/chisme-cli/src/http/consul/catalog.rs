//! The handlers of the Consul-compatible catalog and health endpoints.

use std::collections::{BTreeMap, BTreeSet};

use axum::Json;
use axum::extract::{Path, State};
use axum::response::{IntoResponse, Response};
use chisme::Snapshot;

use super::blocking_query::{index_of, wait_for_change};
use super::parameters::ConsulQuery;
use super::rows::{AgentConfig, AgentSelf, CatalogRow, CheckRow, HealthRow, Row};
use super::tags::tags;
use crate::http::handler_state::HandlerState;
use crate::http::json_list::list;
#[cfg(test)]
use crate::http::openapi::responses::BadQuery;
use crate::http::service_entries::keys;

/// As in Consul: the name of the cluster, as a datacenter.
#[cfg_attr(test, utoipa::path(
    get, path = "/v1/agent/self",
    responses((status = 200, description = "The agent", body = AgentSelf)),
))]
pub(crate) async fn agent(State(shared): State<HandlerState>) -> Json<AgentSelf> {
    let datacenter = shared.agent.cluster_name.clone();
    let node_name = shared.agent.cluster.name().to_string();
    Json(AgentSelf { config: AgentConfig { datacenter, node_name } })
}

/// As in Consul: the names of all services, with the tags of their instances.
#[cfg_attr(test, utoipa::path(
    get, path = "/v1/catalog/services",
    params(ConsulQuery),
    responses((status = 200, description = "The tags by service", body = BTreeMap<String, Vec<String>>), BadQuery),
))]
pub(crate) async fn service_names(
    State(shared): State<HandlerState>,
    query: ConsulQuery,
) -> Response {
    let changed = wait_for_change(&shared.agent.cluster, &query, |snapshot| {
        index_of(&tags_by_service(snapshot, &query))
    });
    let (index, snapshot) = changed.await;
    with_index(index, Json(tags_by_service(&snapshot, &query)))
}

/// As in Consul: the instances of a service in any status, those on suspected members last.
#[cfg_attr(test, utoipa::path(
    get, path = "/v1/catalog/service/{name}",
    params(("name" = String, Path, description = "The name of the service. It may contain slashes."), ConsulQuery),
    responses((status = 200, description = "The instances", body = Vec<CatalogRow>), BadQuery),
))]
pub(crate) async fn service_instances(
    State(shared): State<HandlerState>,
    Path(name): Path<String>,
    query: ConsulQuery,
) -> Response {
    rows::<CatalogRow>(&shared, Some(&name), query).await
}

/// As in Consul: the instances of a service with their checks.
///
/// Running instances pass, all others are critical.
#[cfg_attr(test, utoipa::path(
    get, path = "/v1/health/service/{name}",
    params(("name" = String, Path, description = "The name of the service. It may contain slashes."), ConsulQuery),
    responses((status = 200, description = "The instances", body = Vec<HealthRow>), BadQuery),
))]
pub(crate) async fn service_health(
    State(shared): State<HandlerState>,
    Path(name): Path<String>,
    query: ConsulQuery,
) -> Response {
    rows::<HealthRow>(&shared, Some(&name), query).await
}

/// As in Consul: the checks of all services.
#[cfg_attr(test, utoipa::path(
    get, path = "/v1/health/state/any",
    params(ConsulQuery),
    responses((status = 200, description = "The checks", body = Vec<CheckRow>), BadQuery),
))]
pub(crate) async fn checks(State(shared): State<HandlerState>, query: ConsulQuery) -> Response {
    rows::<CheckRow>(&shared, None, query).await
}

/// Answers with a row for each instance of a service, or of all services if `name` is none.
async fn rows<R: Row>(shared: &HandlerState, name: Option<&str>, query: ConsulQuery) -> Response {
    let changed = wait_for_change(&shared.agent.cluster, &query, |snapshot| {
        index_of(&query.select(snapshot, name))
    });
    let (index, snapshot) = changed.await;
    let keys = keys(&query.select(&snapshot, name));
    let cluster_name = shared.agent.cluster_name.clone();
    let rows = list(&shared.agent.cluster, snapshot, keys, move |snapshot, key| {
        Some(R::new(&key.instance(snapshot)?, &cluster_name))
    });
    with_index(index, rows)
}

/// Adds the headers that clients of Consul read.
fn with_index(index: u64, answer: impl IntoResponse) -> Response {
    let headers = [
        ("x-consul-index", index.to_string()),
        ("x-consul-knownleader", "true".to_owned()),
        ("x-consul-lastcontact", "0".to_owned()),
    ];
    (headers, answer).into_response()
}

fn tags_by_service(snapshot: &Snapshot, query: &ConsulQuery) -> BTreeMap<String, BTreeSet<String>> {
    let mut services: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();
    for entry in query.select(snapshot, None) {
        services.entry(entry.service.name.clone()).or_default().extend(tags(entry.service));
    }
    services
}
