//! Lists the cluster's services, and registers, drains and deregisters local services.

use axum::Json;
use axum::extract::{Path, Query, State};
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use chisme::internal::SnapshotExt;
use rand::seq::SliceRandom;

use crate::agent::catalog::Listing;
use crate::api::health_check::CheckTarget;
use crate::api::json;
use crate::api::services::{Holder, ProgramExit, ServiceHealth, ServiceSpec, StatusChange};
use crate::http::access::Access;
use crate::http::errors::{changed, invalid, problem};
use crate::http::extract::{HandlerState, JsonBody, NoFilter};
use crate::http::json_list::list;
#[cfg(test)]
use crate::http::openapi::responses::{
    Done, Forbidden, Held, Invalid, Malformed, NotFound, NotSaved, Unavailable,
};
use crate::services::desired::change::{Change, Refusal, StatusLifetime};

/// The maximum length of a lease's holder or job, which the agent stores in its state file.
const MAX_HOLDER_BYTES: usize = 256;

/// List the service instances of all members in any status, including those of down members.
///
/// This is the node's raw view, for operators. It is also available while the agent is joining.
#[cfg_attr(test, utoipa::path(
    get, path = "/v1/services",
    responses((status = 200, description = "The instances", body = Vec<json::Instance>)),
))]
pub(crate) async fn services(State(shared): State<HandlerState>, _: NoFilter) -> Response {
    let snapshot = shared.agent.cluster.snapshot();
    let preference = snapshot.preference();
    let mut rows = Vec::new();
    for name in snapshot.listed_services() {
        let instances = snapshot.listed_instances(name);
        let selection = snapshot.select(&instances, &preference);
        rows.extend(instances.into_iter().cloned().zip(selection.reasons()));
    }
    rows.sort_by(|(a, _), (b, _)| {
        (a.service.name(), !a.member.is_local).cmp(&(b.service.name(), !b.member.is_local))
    });
    list(&shared.agent.cluster, snapshot, rows, |_, (instance, reason)| {
        Some(json::Instance::listed(instance, reason))
    })
}

/// List the instances of a service that should get requests.
///
/// Suspected and unreachable instances are left out, unless they are more than half. So are slow
/// and lossy ones, and then `--prefer` applies. Local instances come first, the others in random
/// order. While the agent is joining, the status is 503. If there are no other instances, the
/// response has the last known ones while this agent is cut off, and those whose agent is
/// restarting.
#[cfg_attr(test, utoipa::path(
    get, path = "/v1/instances/{name}",
    params(("name" = String, Path, description = "The name of the service. It may contain slashes.")),
    responses((status = 200, description = "The instances", body = Vec<json::Instance>), Unavailable),
))]
pub(crate) async fn instances(
    State(shared): State<HandlerState>,
    _: NoFilter,
    Path(name): Path<String>,
) -> Response {
    let snapshot = match Listing::of(&shared.agent.cluster).and_then(|all| all.with_service(&name))
    {
        Ok(snapshot) => snapshot,
        Err(unavailable) => return unavailable.into_response(),
    };
    let mut instances = snapshot.instances(&name);
    // Order the instances as `Cluster::instances` does: local ones first, the rest at random. That
    // method can't be used here because it reads a different snapshot.
    instances.shuffle(&mut rand::rng());
    instances.sort_by_key(|one| !one.member.is_local);
    list(&shared.agent.cluster, snapshot, instances, |_, instance| {
        Some(json::Instance::from(instance))
    })
}

/// Show whether the checks of a service on this node pass.
///
/// With a holder, the response is about that program, even while an older version is published.
#[cfg_attr(test, utoipa::path(
    get, path = "/v1/services/{name}",
    params(("name" = String, Path, description = "The instance ID, which defaults to the service name. It may contain slashes."), Holder),
    responses((status = 200, description = "The failing checks", body = ServiceHealth), NotFound),
))]
pub(crate) async fn health(
    State(shared): State<HandlerState>,
    Path(name): Path<String>,
    Query(Holder { holder }): Query<Holder>,
) -> Response {
    let state = shared.agent.registry.state();
    let has_crashed = state.has_crashed(&name);
    match state.failing_checks(&name, holder.as_deref()) {
        Some(failing_checks) => Json(ServiceHealth { failing_checks, has_crashed }).into_response(),
        None => problem(StatusCode::NOT_FOUND, Refusal::not_registered(&name).to_string()),
    }
}

/// Register a service on this node, or replace it.
///
/// Repeating the request renews the lease.
#[cfg_attr(test, utoipa::path(
    put, path = "/v1/services/{name}",
    params(("name" = String, Path, description = "The name of the service. It may contain slashes."), Holder),
    request_body = ServiceSpec,
    responses(Done, Malformed, Forbidden, Held, Invalid, Unavailable, NotSaved),
))]
pub(crate) async fn register(
    State(shared): State<HandlerState>,
    Path(name): Path<String>,
    Query(Holder { holder }): Query<Holder>,
    JsonBody(mut spec): JsonBody<ServiceSpec>,
) -> Response {
    for plan in spec.plans() {
        if matches!(plan.target, CheckTarget::Command(_)) && shared.access != Access::Full {
            let error = "exec: checks are allowed on the Unix socket only";
            return problem(StatusCode::FORBIDDEN, error);
        }
        if let Err(error) = plan.validate() {
            return invalid(error);
        }
    }
    let holder = holder.unwrap_or_default();
    if holder.len() > MAX_HOLDER_BYTES {
        return invalid(format!(
            "the holder is too long: at most {MAX_HOLDER_BYTES} bytes are allowed"
        ));
    }
    let job = spec.supervisor.as_ref().and_then(|supervisor| supervisor.job.as_ref());
    if job.is_some_and(|job| job.len() > MAX_HOLDER_BYTES) {
        return invalid(format!(
            "the job is too long: at most {MAX_HOLDER_BYTES} bytes are allowed"
        ));
    }
    let id = spec.id.get_or_insert_with(|| name.clone()).clone();
    spec.name.get_or_insert(name);
    changed(shared.agent.registry.apply(Change::Register { id, spec, holder }).await)
}

/// Change the status of a service, for example to draining.
#[cfg_attr(test, utoipa::path(
    patch, path = "/v1/services/{name}",
    params(("name" = String, Path, description = "The instance ID, which defaults to the service name. It may contain slashes."), Holder),
    request_body = StatusChange,
    responses(Done, Malformed, Forbidden, NotFound, Held, Invalid, Unavailable, NotSaved),
))]
pub(crate) async fn set_status(
    State(shared): State<HandlerState>,
    Path(name): Path<String>,
    Query(Holder { holder }): Query<Holder>,
    JsonBody(change): JsonBody<StatusChange>,
) -> Response {
    let lifetime =
        if change.until_restart { StatusLifetime::UntilRestart } else { StatusLifetime::Permanent };
    let change = Change::SetStatus { id: name, status: change.status, lifetime, holder };
    changed(shared.agent.registry.apply(change).await)
}

/// Deregister a service.
#[cfg_attr(test, utoipa::path(
    delete, path = "/v1/services/{name}",
    params(("name" = String, Path, description = "The instance ID, which defaults to the service name. It may contain slashes."), Holder, ProgramExit),
    responses(Done, Forbidden, NotFound, Held, Unavailable, NotSaved),
))]
pub(crate) async fn deregister(
    State(shared): State<HandlerState>,
    Path(name): Path<String>,
    Query(Holder { holder }): Query<Holder>,
    Query(ProgramExit { crashed_with }): Query<ProgramExit>,
) -> Response {
    let change = match crashed_with {
        Some(status) => Change::Crash { id: name, holder: holder.unwrap_or_default(), status },
        None => Change::Deregister { id: name, holder },
    };
    changed(shared.agent.registry.apply(change).await)
}
