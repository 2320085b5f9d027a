//! Records refused API requests, with any secrets redacted.

use axum::Extension;
use axum::extract::{MatchedPath, Request, State};
use axum::http::StatusCode;
use axum::middleware::Next;
use axum::response::Response;

use super::extract::{HandlerState, OtherApi};
use super::server::Connection;
use crate::agent::status::redaction::without_values;
use crate::agent::status::refusals::Reason;
use crate::api::status::Problem;

const UNKNOWN_ROUTE: &str = "to an unknown path";

/// Middleware that records the route, client and reason of each refused request.
pub(super) async fn record_refusal(
    State(shared): State<HandlerState>,
    Extension(connection): Extension<Connection>,
    request: Request,
    next: Next,
) -> Response {
    let method = request.method().clone();
    let route = route_of(&request, shared.other);
    let response = next.run(request).await;
    // For unknown paths, only record writes. Browsers routinely read paths such as `/favicon.ico`.
    let is_misdirected = route == UNKNOWN_ROUTE && !method.is_safe();
    let Some(reason) = reason_of(&response).or(is_misdirected.then_some(Reason::Invalid)) else {
        return response;
    };

    let status = response.status();
    let why = match response.extensions().get::<Problem>() {
        Some(problem) => without_values(&problem.error),
        None => status.canonical_reason().unwrap_or_default().to_owned(),
    };
    let why = format!("{why} (status {})", status.as_u16());
    shared.agent.refusals.add(reason, connection.source, &format!("{method} {route}"), &why);
    response
}

/// Returns why a request was refused, or `None` for other outcomes, such as success or a transient
/// failure.
fn reason_of(response: &Response) -> Option<Reason> {
    if let Some(reason) = response.extensions().get() {
        return Some(*reason);
    }
    match response.status() {
        StatusCode::FORBIDDEN => Some(Reason::SocketOnly),
        StatusCode::TOO_MANY_REQUESTS => Some(Reason::TooManyQueries),
        StatusCode::NOT_IMPLEMENTED => Some(Reason::Unsupported),
        StatusCode::BAD_REQUEST
        | StatusCode::METHOD_NOT_ALLOWED
        | StatusCode::PAYLOAD_TOO_LARGE
        | StatusCode::UNPROCESSABLE_ENTITY => Some(Reason::Invalid),
        _ => None,
    }
}

/// Returns a request's route pattern. The full path is unsafe to log, because it may contain a
/// token, as in `/v1/acl/info/TOKEN`.
fn route_of(request: &Request, other: OtherApi) -> String {
    if let Some(route) = request.extensions().get::<MatchedPath>() {
        return route.as_str().replace("{*", "{");
    }
    let path = request.uri().path();
    if (other.explain_unsupported)(path).is_none() {
        return UNKNOWN_ROUTE.to_owned();
    }
    // Keep only the known prefix, such as `/v1/kv`, which is safe to log.
    let segments: Vec<&str> = path.split('/').take(3).collect();
    segments.join("/")
}
