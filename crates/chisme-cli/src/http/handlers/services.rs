//! Lists the services of the cluster, and registers, drains and deregisters those of this node.

use std::sync::Arc;

use axum::extract::{Path, Query, State};
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use rand::seq::SliceRandom;

use crate::api::health_check::{Check, CheckPlan};
use crate::api::services::{Offer, Owner, StatusChange};
use crate::http::access::Access;
use crate::http::errors::{invalid, problem, service_changed};
use crate::http::handler_state::HandlerState;
use crate::http::json_body::JsonBody;
use crate::http::json_list::{InstanceKey, list};
#[cfg(test)]
use crate::http::openapi::responses::{
    Done, Forbidden, Held, Invalid, Malformed, NotFound, Unavailable,
};
use crate::process::panics::{self, Panicked};

/// The maximum length of the owner of a lease in bytes. The agent saves each owner for its next start.
pub(super) const MAX_OWNER_BYTES: usize = 256;

/// List the service instances of all members that are up, in any status.
///
/// This is the node's raw view, for operators. It is also available while the agent is joining.
#[cfg_attr(test, utoipa::path(
    get, path = "/v1/services",
    responses((status = 200, description = "The instances", body = Vec<chisme::json::Instance>)),
))]
pub(crate) async fn services(State(shared): State<HandlerState>) -> Response {
    let snapshot = shared.agent.cluster.snapshot();
    let mut keys = Vec::new();
    for instances in snapshot.services().values() {
        keys.extend(InstanceKey::find_all(&snapshot, instances));
    }
    list(&shared.agent.cluster, snapshot, keys, |snapshot, key| key.instance(snapshot))
}

/// List the running instances of a service.
///
/// Local instances come first, then the others in random order, with those that may not respond last. While the agent is
/// joining, the status is 503. While it is cut off, the response has the last known instances.
#[cfg_attr(test, utoipa::path(
    get, path = "/v1/instances/{name}",
    params(("name" = String, Path, description = "The name of the service. It may contain slashes.")),
    responses((status = 200, description = "The instances", body = Vec<chisme::json::Instance>), Unavailable),
))]
pub(crate) async fn instances(
    State(shared): State<HandlerState>,
    Path(name): Path<String>,
) -> Response {
    let snapshot = match shared.agent.catalog.listing().and_then(|all| all.with_service(&name)) {
        Ok(snapshot) => snapshot,
        Err(unavailable) => return unavailable.into_response(),
    };
    let mut instances = snapshot.instances(&name);
    // The same order as `Cluster::instances`, which would take another snapshot.
    instances.shuffle(&mut rand::rng());
    instances.sort_by_key(|one| (!one.member.is_local, one.is_in_doubt()));
    let keys = InstanceKey::find_all(&snapshot, &instances);
    list(&shared.agent.cluster, snapshot, keys, |snapshot, key| key.instance(snapshot))
}

/// Register a service on this node, or replace it.
///
/// Repeating the request renews the lease.
#[cfg_attr(test, utoipa::path(
    put, path = "/v1/services/{name}",
    params(("name" = String, Path, description = "The name of the service. It may contain slashes."), Owner),
    request_body = Offer,
    responses(Done, Malformed, Forbidden, Held, Invalid, Unavailable),
))]
pub(crate) async fn register(
    State(shared): State<HandlerState>,
    Path(name): Path<String>,
    Query(Owner { owner }): Query<Owner>,
    JsonBody(mut offer): JsonBody<Offer>,
) -> Response {
    if let Some(CheckPlan { target: Check::Command(_), .. }) = &offer.check
        && shared.access != Access::Owner
    {
        let error = "exec: checks are allowed on the Unix socket only";
        return problem(StatusCode::FORBIDDEN, error);
    }
    let owner = owner.unwrap_or_default();
    if owner.len() > MAX_OWNER_BYTES {
        return invalid(format!(
            "the owner is too long: at most {MAX_OWNER_BYTES} bytes are allowed"
        ));
    }
    let id = offer.id.get_or_insert_with(|| name.clone()).clone();
    offer.name.get_or_insert(name);
    // The registration is completed even if the client is gone before.
    let services = Arc::clone(&shared.agent.services);
    let registration = async move { services.register(&id, offer, &owner).await };
    match tokio::spawn(panics::isolate_async(registration)).await {
        Ok(Ok(result)) => service_changed(result),
        _ => Panicked.into_response(),
    }
}

/// Change the status of a service, for example to draining.
#[cfg_attr(test, utoipa::path(
    patch, path = "/v1/services/{name}",
    params(("name" = String, Path, description = "The instance ID, which defaults to the service name. It may contain slashes."), Owner),
    request_body = StatusChange,
    responses(Done, Malformed, Forbidden, NotFound, Held, Invalid, Unavailable),
))]
pub(crate) async fn set_status(
    State(shared): State<HandlerState>,
    Path(name): Path<String>,
    Query(Owner { owner }): Query<Owner>,
    JsonBody(change): JsonBody<StatusChange>,
) -> Response {
    let services = &shared.agent.services;
    let owner = owner.as_deref();
    let changed = services.set_status(&name, change.status, change.until_restart, owner).await;
    service_changed(changed)
}

/// Deregister a service.
#[cfg_attr(test, utoipa::path(
    delete, path = "/v1/services/{name}",
    params(("name" = String, Path, description = "The instance ID, which defaults to the service name. It may contain slashes."), Owner),
    responses(Done, Forbidden, NotFound, Held, Unavailable),
))]
pub(crate) async fn deregister(
    State(shared): State<HandlerState>,
    Path(name): Path<String>,
    Query(Owner { owner }): Query<Owner>,
) -> Response {
    service_changed(shared.agent.services.deregister(&name, owner.as_deref()).await)
}
