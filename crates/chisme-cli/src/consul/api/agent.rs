//! Handlers for `/v1/agent` and `/v1/status`, which list and change the services and checks
//! registered on this agent.

use std::collections::BTreeMap;

use axum::Json;
use axum::extract::{Extension, Path, Query, State};
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use chisme::Instance;
use serde::Deserialize;
use serde_json::Value;

use super::parameters::{ConsulQuery, parse_switch};
use super::rows::{AgentConfig, AgentSelf, CheckRow, MemberRow, ServiceRow};
use crate::agent::AgentState;
use crate::consul::check_status::CheckStatus;
use crate::consul::definition::{
    CheckDefinition, CheckUpdate, Origin, ServiceDefinition, parse, shorten,
};
use crate::http::access::Reader;
use crate::http::errors::problem;
use crate::http::extract::{HandlerState, JsonBody};
use crate::http::json_list::list;
use crate::services::desired::change::{Change, OtherChecks, Scope};

/// The Consul version to report. Clients use it to decide which features and status codes to
/// expect.
const CONSUL_VERSION: &str = "1.22.0";

/// The query parameters for `/v1/agent/members`.
#[derive(Deserialize)]
pub(crate) struct Pool {
    wan: Option<String>,
}

/// The query parameters for the service and node maintenance endpoints.
#[derive(Deserialize)]
pub(crate) struct Maintenance {
    #[serde(default)]
    enable: String,
    #[serde(default)]
    reason: String,
}

/// The query parameters for `/v1/agent/check/{pass,warn,fail}`.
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
pub(crate) async fn itself(State(shared): State<HandlerState>) -> Json<AgentSelf> {
    let agent = &shared.agent;
    let snapshot = agent.cluster.snapshot();
    let local = snapshot.local();
    Json(AgentSelf {
        config: AgentConfig {
            datacenter: agent.cluster_name.clone(),
            node_name: crate::dns::host_name(&local.name),
            version: CONSUL_VERSION,
        },
        member: MemberRow::new(local, &agent.cluster_name),
        meta: agent.registry.state().tags().clone(),
        stats: [("consul", [("leader_addr", leader_address(agent))].into())].into(),
    })
}

/// Handles `/v1/status/leader`, which clients use to check that Consul is available. Any agent that
/// is ready reports itself as the leader.
pub(crate) async fn leader(State(shared): State<HandlerState>) -> Json<String> {
    Json(leader_address(&shared.agent))
}

pub(crate) async fn peers(State(shared): State<HandlerState>) -> Json<Vec<String>> {
    let leader = leader_address(&shared.agent);
    Json(if leader.is_empty() { Vec::new() } else { vec![leader] })
}

fn leader_address(agent: &AgentState) -> String {
    let own = agent.cluster.snapshot().local().addr();
    match own {
        Some(addr) if agent.cluster.readiness().is_ok() => addr.to_string(),
        _ => String::new(),
    }
}

pub(crate) async fn members(
    State(shared): State<HandlerState>,
    Query(pool): Query<Pool>,
    _: ConsulQuery,
) -> Response {
    let snapshot = shared.agent.cluster.snapshot();
    // chisme has no WAN pool, so `?wan` returns an empty list.
    let is_wan = pool.wan.is_some_and(|wan| !matches!(wan.as_str(), "0" | "false"));
    let count = if is_wan { 0 } else { snapshot.members().len() + snapshot.departed().len() };
    let cluster_name = shared.agent.cluster_name.clone();
    list(&shared.agent.cluster, snapshot, (0..count).collect(), move |snapshot, index| {
        let member = snapshot.members().iter().chain(snapshot.departed()).nth(index)?;
        Some(MemberRow::new(member, &cluster_name))
    })
}

pub(crate) async fn services(State(shared): State<HandlerState>, _: ConsulQuery) -> Response {
    Json(own_services(&shared.agent)).into_response()
}

pub(crate) async fn service(
    State(shared): State<HandlerState>,
    Path(id): Path<String>,
) -> Response {
    match own_services(&shared.agent).remove(&id) {
        Some(row) => Json(row).into_response(),
        None => problem(StatusCode::NOT_FOUND, format!("this agent has no service {id:?}")),
    }
}

fn own_services(agent: &AgentState) -> BTreeMap<String, ServiceRow> {
    let snapshot = agent.cluster.snapshot();
    let member = snapshot.local();
    let mut rows = BTreeMap::new();
    for service in agent.registry.state().record().services.values() {
        let instance = Instance::new(member.clone(), service.clone());
        rows.insert(service.id().to_owned(), ServiceRow::new(&instance));
    }
    rows
}

pub(crate) async fn checks(
    State(shared): State<HandlerState>,
    Extension(reader): Extension<Reader>,
    _: ConsulQuery,
) -> Response {
    let state = shared.agent.registry.state();
    let rows = CheckRow::registered(shared.agent.cluster.name(), &state, reader, |_, _| true);
    let by_id: BTreeMap<_, _> = rows.iter().map(|row| (&row.check_id, row)).collect();
    Json(by_id).into_response()
}

pub(crate) async fn register_service(
    State(shared): State<HandlerState>,
    Query(query): Query<BTreeMap<String, String>>,
    JsonBody(body): JsonBody<Value>,
) -> Response {
    let replace = query.get_key_value("replace-existing-checks");
    let others = match replace.map(|(key, value)| parse_switch(key, value)) {
        Some(Ok(true)) => OtherChecks::Remove,
        Some(Ok(false)) | None => OtherChecks::Keep,
        Some(Err(error)) => return problem(StatusCode::BAD_REQUEST, error),
    };
    let translated =
        parse::<ServiceDefinition>(body).and_then(|one| one.translate(Origin::Request));
    let (service, checks) = match translated {
        Ok(translated) => translated,
        Err(error) => return problem(StatusCode::BAD_REQUEST, error),
    };
    apply(&shared, Change::RegisterWithChecks { service, checks, others }).await
}

pub(crate) async fn deregister_service(
    State(shared): State<HandlerState>,
    Path(id): Path<String>,
) -> Response {
    apply(&shared, Change::Deregister { id, holder: None }).await
}

pub(crate) async fn register_check(
    State(shared): State<HandlerState>,
    JsonBody(body): JsonBody<Value>,
) -> Response {
    match parse::<CheckDefinition>(body).and_then(|check| check.translate(Origin::Request)) {
        Ok((scope, check)) => apply(&shared, Change::PutCheck(scope, check)).await,
        Err(error) => problem(StatusCode::BAD_REQUEST, error),
    }
}

pub(crate) async fn deregister_check(
    State(shared): State<HandlerState>,
    Path(id): Path<String>,
) -> Response {
    apply(&shared, Change::RemoveCheck(id)).await
}

pub(crate) async fn pass_check(
    State(shared): State<HandlerState>,
    Path(id): Path<String>,
    Query(query): Query<Note>,
) -> Response {
    update(shared, id, CheckUpdate { status: CheckStatus::Passing, output: query.note }).await
}

pub(crate) async fn warn_check(
    State(shared): State<HandlerState>,
    Path(id): Path<String>,
    Query(query): Query<Note>,
) -> Response {
    update(shared, id, CheckUpdate { status: CheckStatus::Warning, output: query.note }).await
}

pub(crate) async fn fail_check(
    State(shared): State<HandlerState>,
    Path(id): Path<String>,
    Query(query): Query<Note>,
) -> Response {
    update(shared, id, CheckUpdate { status: CheckStatus::Critical, output: query.note }).await
}

pub(crate) async fn update_check(
    State(shared): State<HandlerState>,
    Path(id): Path<String>,
    JsonBody(body): JsonBody<Value>,
) -> Response {
    match parse(body) {
        Ok(change) => update(shared, id, change).await,
        Err(error) => problem(StatusCode::BAD_REQUEST, error),
    }
}

async fn update(shared: HandlerState, id: String, update: CheckUpdate) -> Response {
    let note = shorten(&update.output);
    apply(&shared, Change::UpdateTtl { id, health: update.status.into(), note }).await
}

pub(crate) async fn node_maintenance(
    State(shared): State<HandlerState>,
    Query(query): Query<Maintenance>,
) -> Response {
    set_maintenance(&shared, Scope::Node, query).await
}

pub(crate) async fn service_maintenance(
    State(shared): State<HandlerState>,
    Path(id): Path<String>,
    Query(query): Query<Maintenance>,
) -> Response {
    set_maintenance(&shared, Scope::Service(id), query).await
}

async fn set_maintenance(shared: &HandlerState, scope: Scope, query: Maintenance) -> Response {
    let change = match query.enable.to_ascii_lowercase().as_str() {
        "true" | "1" => Change::StartMaintenance { scope, reason: shorten(&query.reason) },
        "false" | "0" => Change::EndMaintenance(scope),
        _ => return problem(StatusCode::BAD_REQUEST, "expected enable=true or enable=false"),
    };
    apply(shared, change).await
}

/// Applies a change to the registry. As in Consul, a successful response has no body.
async fn apply(shared: &HandlerState, change: Change) -> Response {
    shared.agent.registry.apply(change).await.into_response()
}
