//! The handlers of the Consul-compatible catalog and health endpoints.

use std::collections::{BTreeMap, BTreeSet};

use axum::Json;
use axum::extract::{Path, State};
use axum::response::{IntoResponse, Response};
use chisme::Snapshot;
use serde_json::{Value, json};

use super::blocking_query::{index_of, wait_for_change};
use super::parameters::ConsulQuery;
use super::rows::{CatalogRow, CheckRow, HealthRow, Row};
use super::tags::tags;
use crate::http::handler_state::HandlerState;
use crate::http::json_list::list;
use crate::http::service_entries::keys;

/// Answers with the name of the cluster, which Prometheus asks for first.
pub(crate) async fn agent(State(shared): State<HandlerState>) -> Json<Value> {
    let agent = &shared.agent;
    Json(json!({
        "Config": { "Datacenter": agent.cluster_name, "NodeName": agent.cluster.name().as_str() }
    }))
}

/// Answers with the names of all services, and the tags that their instances have.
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

pub(crate) async fn service_instances(
    State(shared): State<HandlerState>,
    Path(name): Path<String>,
    query: ConsulQuery,
) -> Response {
    rows::<CatalogRow>(&shared, Some(&name), query).await
}

pub(crate) async fn service_health(
    State(shared): State<HandlerState>,
    Path(name): Path<String>,
    query: ConsulQuery,
) -> Response {
    rows::<HealthRow>(&shared, Some(&name), query).await
}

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
