//! The handlers of `/v1/agent` and `/v1/status`: list and change the services and checks registered on this agent.

use std::collections::BTreeMap;

use axum::Json;
use axum::extract::{Path, Query};
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use chisme::Instance;
use serde::Deserialize;
use serde_json::Value;

use super::check_status::CheckStatus;
use super::checks::{CheckError, OtherChecks};
use super::definition::{CheckDefinition, CheckUpdate, ServiceDefinition, parse};
use super::parameters::ConsulQuery;
use super::rows::{AgentConfig, AgentSelf, MemberRow, ServiceRow};
use super::state::ConsulState;
use crate::agent::state::AgentState;
use crate::http::errors::{problem, service_changed};
use crate::http::json_body::JsonBody;
use crate::http::json_list::list;
use crate::process::panics::{self, Panicked};

/// Clients choose features and expected status codes by this number.
const CONSUL_VERSION: &str = "1.22.0";

/// The query of `/v1/agent/members`.
#[derive(Deserialize)]
pub(crate) struct Pool {
    wan: Option<String>,
}

/// The query of the maintenance of a service or a node.
#[derive(Deserialize)]
pub(crate) struct Maintenance {
    #[serde(default)]
    enable: String,
    #[serde(default)]
    reason: String,
}

/// The query of `pass`, `warn` and `fail`.
#[derive(Deserialize)]
pub(crate) struct Note {
    #[serde(default)]
    note: String,
}

/// Consul-compatible: the node name, and the cluster name as the datacenter.
#[cfg_attr(test, utoipa::path(
    get, path = "/v1/agent/self",
    responses((status = 200, description = "The agent", body = AgentSelf)),
))]
pub(crate) async fn itself(shared: ConsulState) -> Json<AgentSelf> {
    let agent = &shared.agent;
    let snapshot = agent.cluster.snapshot();
    let local = snapshot.local();
    Json(AgentSelf {
        config: AgentConfig {
            datacenter: agent.cluster_name.clone(),
            node_name: local.name.to_string(),
            version: CONSUL_VERSION,
        },
        member: MemberRow::new(local, &agent.cluster_name),
        meta: local.record.tags.clone(),
        stats: [("consul", [("leader_addr", leader_address(agent))].into())].into(),
    })
}

/// Clients ask for the leader to learn whether Consul can answer. Here each agent that is ready answers for itself.
pub(crate) async fn leader(shared: ConsulState) -> Json<String> {
    Json(leader_address(&shared.agent))
}

pub(crate) async fn peers(shared: ConsulState) -> Json<Vec<String>> {
    let leader = leader_address(&shared.agent);
    Json(if leader.is_empty() { Vec::new() } else { vec![leader] })
}

fn leader_address(agent: &AgentState) -> String {
    let own = agent.cluster.snapshot().local().endpoints.iter().next();
    own.filter(|_| agent.cluster.is_ready()).map(|addr| addr.to_string()).unwrap_or_default()
}

pub(crate) async fn members(
    shared: ConsulState,
    Query(pool): Query<Pool>,
    _: ConsulQuery,
) -> Response {
    let snapshot = shared.agent.cluster.snapshot();
    // There is no pool that spans datacenters.
    let is_wan = pool.wan.is_some_and(|wan| !matches!(wan.as_str(), "0" | "false"));
    let count = if is_wan { 0 } else { snapshot.members().len() + snapshot.departed().len() };
    let cluster_name = shared.agent.cluster_name.clone();
    list(&shared.agent.cluster, snapshot, (0..count).collect(), move |snapshot, place| {
        let member = snapshot.members().iter().chain(snapshot.departed()).nth(place)?;
        Some(MemberRow::new(member, &cluster_name))
    })
}

pub(crate) async fn services(shared: ConsulState, _: ConsulQuery) -> Response {
    Json(own_services(&shared.agent)).into_response()
}

pub(crate) async fn service(shared: ConsulState, Path(id): Path<String>) -> Response {
    match own_services(&shared.agent).remove(&id) {
        Some(row) => Json(row).into_response(),
        None => problem(StatusCode::NOT_FOUND, format!("this agent has no service {id:?}")),
    }
}

fn own_services(agent: &AgentState) -> BTreeMap<String, ServiceRow> {
    let snapshot = agent.cluster.snapshot();
    let member = snapshot.local();
    let mut rows = BTreeMap::new();
    for (id, service) in &member.record.services {
        let instance = Instance { member: member.clone(), service: service.clone() };
        rows.insert(id.clone(), ServiceRow::new(&instance));
    }
    rows
}

pub(crate) async fn checks(shared: ConsulState, _: ConsulQuery) -> Response {
    let rows = shared.consul_checks.rows();
    let by_id: BTreeMap<_, _> = rows.iter().map(|row| (&row.check_id, row)).collect();
    Json(by_id).into_response()
}

pub(crate) async fn register_service(
    shared: ConsulState,
    Query(query): Query<BTreeMap<String, String>>,
    JsonBody(body): JsonBody<Value>,
) -> Response {
    let replaces = query.get("replace-existing-checks").is_some_and(|value| value != "false");
    let others = if replaces { OtherChecks::Remove } else { OtherChecks::Keep };
    match parse(body).and_then(ServiceDefinition::translate) {
        Ok((service, checks)) => {
            complete(
                async move { shared.consul_checks.register_service(service, checks, others).await },
            )
            .await
        }
        Err(error) => problem(StatusCode::BAD_REQUEST, error),
    }
}

pub(crate) async fn deregister_service(shared: ConsulState, Path(id): Path<String>) -> Response {
    complete(async move { shared.consul_checks.deregister_service(&id).await }).await
}

pub(crate) async fn register_check(
    shared: ConsulState,
    JsonBody(body): JsonBody<Value>,
) -> Response {
    match parse(body).and_then(CheckDefinition::translate) {
        Ok(check) => complete(async move { shared.consul_checks.register(check).await }).await,
        Err(error) => problem(StatusCode::BAD_REQUEST, error),
    }
}

pub(crate) async fn deregister_check(shared: ConsulState, Path(id): Path<String>) -> Response {
    complete(async move { shared.consul_checks.deregister(&id).await }).await
}

pub(crate) async fn pass_check(
    shared: ConsulState,
    Path(id): Path<String>,
    Query(query): Query<Note>,
) -> Response {
    update(shared, id, CheckUpdate { status: CheckStatus::Passing, output: query.note }).await
}

pub(crate) async fn warn_check(
    shared: ConsulState,
    Path(id): Path<String>,
    Query(query): Query<Note>,
) -> Response {
    update(shared, id, CheckUpdate { status: CheckStatus::Warning, output: query.note }).await
}

pub(crate) async fn fail_check(
    shared: ConsulState,
    Path(id): Path<String>,
    Query(query): Query<Note>,
) -> Response {
    update(shared, id, CheckUpdate { status: CheckStatus::Critical, output: query.note }).await
}

pub(crate) async fn update_check(
    shared: ConsulState,
    Path(id): Path<String>,
    JsonBody(body): JsonBody<Value>,
) -> Response {
    match parse(body) {
        Ok(change) => update(shared, id, change).await,
        Err(error) => problem(StatusCode::BAD_REQUEST, error),
    }
}

async fn update(shared: ConsulState, id: String, change: CheckUpdate) -> Response {
    let checks = shared.consul_checks;
    complete(async move { checks.update_ttl(&id, change.status, &change.output).await }).await
}

pub(crate) async fn node_maintenance(state: ConsulState, query: Query<Maintenance>) -> Response {
    service_maintenance(state, Path(String::new()), query).await
}

pub(crate) async fn service_maintenance(
    shared: ConsulState,
    Path(id): Path<String>,
    Query(query): Query<Maintenance>,
) -> Response {
    let reason = match query.enable.to_ascii_lowercase().as_str() {
        "true" | "1" => Some(query.reason),
        "false" | "0" => None,
        _ => return problem(StatusCode::BAD_REQUEST, "expected enable=true or enable=false"),
    };
    complete(async move { shared.consul_checks.set_maintenance(&id, reason.as_deref()).await })
        .await
}

/// Makes a change to its end, even if the client is gone before. As in Consul, a success has no body.
async fn complete(
    change: impl Future<Output = Result<(), CheckError>> + Send + 'static,
) -> Response {
    let Ok(Ok(result)) = tokio::spawn(panics::isolate_async(change)).await else {
        return Panicked.into_response();
    };
    match result {
        Ok(()) => StatusCode::OK.into_response(),
        Err(CheckError::Service(error)) => service_changed(Err(error)),
        Err(error @ (CheckError::Unknown(_) | CheckError::NoService(_))) => {
            problem(StatusCode::NOT_FOUND, error.to_string())
        }
        Err(error) => problem(StatusCode::BAD_REQUEST, error.to_string()),
    }
}
