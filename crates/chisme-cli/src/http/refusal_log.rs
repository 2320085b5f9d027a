//! Records each request that the API refuses, without the secrets that the request may contain.

use axum::Extension;
use axum::extract::{MatchedPath, Request, State};
use axum::http::StatusCode;
use axum::middleware::Next;
use axum::response::Response;

use super::consul::unsupported;
use super::handler_state::HandlerState;
use super::server::Connection;
use crate::agent::refusals::Reason;
use crate::api::problem::Problem;
use crate::config::tokens::MIN_TOKEN_CHARS;

const UNKNOWN_ROUTE: &str = "to an unknown path";

/// The middleware.
pub(super) async fn record_refusal(
    State(shared): State<HandlerState>,
    Extension(connection): Extension<Connection>,
    request: Request,
    next: Next,
) -> Response {
    let method = request.method().clone();
    let route = route_of(&request);
    let response = next.run(request).await;
    // Browsers read paths such as `/favicon.ico`, but a write to an unknown path is a mistake.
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

/// Returns why a request was refused. None if it was served, or failed for a passing reason.
fn reason_of(response: &Response) -> Option<Reason> {
    if let Some(reason) = response.extensions().get() {
        return Some(*reason);
    }
    match response.status() {
        StatusCode::FORBIDDEN => Some(Reason::SocketOnly),
        StatusCode::NOT_IMPLEMENTED => Some(Reason::Unsupported),
        StatusCode::BAD_REQUEST
        | StatusCode::METHOD_NOT_ALLOWED
        | StatusCode::PAYLOAD_TOO_LARGE
        | StatusCode::UNPROCESSABLE_ENTITY => Some(Reason::Invalid),
        _ => None,
    }
}

/// Returns the route of a request. The path itself may contain a token, as `/v1/acl/info/TOKEN`
/// does.
fn route_of(request: &Request) -> String {
    if let Some(route) = request.extensions().get::<MatchedPath>() {
        return route.as_str().replace("{*", "{");
    }
    let path = request.uri().path();
    if unsupported::explain(path).is_none() {
        return UNKNOWN_ROUTE.to_owned();
    }
    // These segments are among the known ones, such as `/v1/kv`.
    let segments: Vec<&str> = path.split('/').take(3).collect();
    segments.join("/")
}

/// Hides the values that an error quotes, such as a check's URL with its password. Short words
/// stay, such as the name of a field, unless serde has found them in the wrong place.
fn without_values(error: &str) -> String {
    let unescaped = error.replace(r"\\", "?").replace(r#"\""#, "?");
    let mut safe = String::new();
    for (place, part) in unescaped.split('"').enumerate() {
        let is_quoted = place % 2 == 1;
        if !is_quoted {
            safe += part;
        } else if is_short_word(part) && !safe.ends_with("string ") {
            safe += &format!("\"{part}\"");
        } else {
            safe += "(hidden)";
        }
    }
    safe
}

fn is_short_word(text: &str) -> bool {
    let is_word = text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte));
    is_word && text.len() < MIN_TOKEN_CHARS
}
