//! Maps each path of the API to its handler.

use std::sync::Arc;

use axum::extract::State;
use axum::http::{StatusCode, Uri, header};
use axum::response::{IntoResponse, Response};
use axum::routing::{get, post, put};
use axum::{Router, middleware};

use super::access::{Access, authorize};
use super::errors::problem;
use super::extract::{HandlerState, OtherApi, Routes};
use super::handlers::{events, keys, leaders, members, messages, reload, services, status, tags};
use super::prometheus_sd;
use super::refusal_log::record_refusal;
use super::request_limits::limit_request;
use super::thread_selection::schedule;
use crate::agent::AgentState;

/// The API's OpenAPI 3.1 document.
pub(crate) const OPENAPI: &str = include_str!("openapi.json");

/// Builds the router and middleware stack for a listener.
pub(crate) fn router(agent: Arc<AgentState>, access: Access, other: OtherApi) -> Router {
    let shared = HandlerState { agent, reporting: Arc::default(), access, other };
    handlers(other)
        .fallback(fallback)
        .method_not_allowed_fallback(wrong_method)
        .layer(middleware::from_fn(schedule))
        .layer(middleware::from_fn(limit_request))
        .layer(middleware::from_fn_with_state(
            (Arc::clone(&shared.agent), shared.access),
            authorize,
        ))
        .layer(middleware::from_fn_with_state(shared.clone(), record_refusal))
        .with_state(shared)
}

/// Returns all routes, without any middleware.
pub(crate) fn handlers(other: OtherApi) -> Router<HandlerState> {
    // The demo partitions its agents with this route. It is not part of the API.
    let mut router = Router::new().route("/v1/block", post(members::block));
    for (path, methods) in routes().into_iter().chain((other.routes)()) {
        router = router.route(path, methods);
    }
    router
}

/// Returns the paths of some routes, in OpenAPI's parameter syntax.
#[cfg(any(test, feature = "fuzzing"))]
pub(crate) fn paths(routes: Routes) -> Vec<String> {
    routes.into_iter().map(|(path, _)| path.replace("{*", "{")).collect()
}

pub(crate) fn routes() -> Routes {
    vec![
        ("/", get(status::page)),
        ("/ready", get(status::ready)),
        ("/metrics", get(status::metrics)),
        ("/openapi.json", get(description)),
        ("/v1/health", get(status::health)),
        ("/v1/status", get(status::status)),
        ("/v1/members", get(members::members)),
        ("/v1/nodes", get(members::nodes)),
        ("/v1/events", get(events::events)),
        ("/v1/services", get(services::services)),
        (
            "/v1/services/{*name}",
            get(services::health)
                .put(services::register)
                .patch(services::set_status)
                .delete(services::deregister),
        ),
        ("/v1/instances/{*name}", get(services::instances)),
        ("/v1/leaders", get(leaders::jobs)),
        ("/v1/leaders/{*name}", post(leaders::candidacy)),
        ("/v1/tags", get(tags::tags).put(tags::set_tags).patch(tags::change_tags)),
        ("/v1/messages/{*name}", get(messages::messages).post(messages::publish)),
        ("/v1/connect", post(members::connect)),
        ("/v1/ping", post(members::ping)),
        ("/v1/forget", post(members::forget)),
        ("/v1/refresh", post(members::refresh)),
        ("/v1/reload", post(reload::reload)),
        ("/v1/leave", post(members::leave)),
        ("/v1/keys", get(keys::keys).post(keys::add_key)),
        ("/v1/keys/{key}", put(keys::use_key).delete(keys::revoke_key)),
        ("/v1/prometheus", get(prometheus_sd::targets)),
        ("/v1/prometheus/{*name}", get(prometheus_sd::targets_of_service)),
    ]
}

async fn wrong_method() -> Response {
    problem(StatusCode::METHOD_NOT_ALLOWED, "wrong method: use one from the Allow header")
}

async fn fallback(State(shared): State<HandlerState>, uri: Uri) -> Response {
    match (shared.other.explain_unsupported)(uri.path()) {
        Some(why) => problem(StatusCode::NOT_IMPLEMENTED, why),
        None => problem(StatusCode::NOT_FOUND, "no such path: see /openapi.json"),
    }
}

/// This OpenAPI description.
#[cfg_attr(test, utoipa::path(
    get, path = "/openapi.json",
    responses((status = 200, description = "The OpenAPI document", body = Object)),
))]
pub(super) async fn description() -> Response {
    ([(header::CONTENT_TYPE, "application/json")], OPENAPI).into_response()
}
