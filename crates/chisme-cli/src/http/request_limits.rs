//! Limits the size, duration and origin of each request, and defines the form of errors.

use std::net::IpAddr;
use std::time::Duration;

use axum::Json;
use axum::body::{Body, to_bytes};
use axum::extract::Request;
use axum::http::uri::Authority;
use axum::http::{HeaderMap, StatusCode, header};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use tokio::time::timeout;

use super::server::REQUEST_TIMEOUT;
use crate::api::wire::Problem;

/// The timeout for preparing an answer: a DNS look-up and 16 ports that do not answer.
const ANSWER_PATIENCE: Duration = Duration::from_secs(25);

/// The maximum size of a request body in bytes: the largest record, with quotes and escapes.
const MAX_BODY_BYTES: usize = 64 * 1024;

/// Returns the answer to a request that failed.
pub(crate) fn problem(status: StatusCode, error: impl Into<String>) -> Response {
    (status, Json(Problem { error: error.into() })).into_response()
}

/// Returns whether a client has addressed this host and not a name in the DNS. A web page can let its own name lead to
/// this host, to read what the agent answers.
pub(crate) fn names_this_host(headers: &HeaderMap) -> bool {
    let Some(host) = headers.get(header::HOST) else { return true };
    let Ok(host) = Authority::try_from(host.as_bytes()) else { return false };
    let host = host.host().trim_matches(['[', ']']);
    host == "localhost" || host.parse::<IpAddr>().is_ok()
}

/// Limits the time for receiving the request body and for preparing the answer.
pub(crate) async fn in_time(request: Request, next: Next) -> Response {
    let (parts, mut body) = request.into_parts();
    if parts.method.is_safe() {
        // No read has a body, and clients without write access must not fill the memory with one.
        body = Body::empty();
    }
    let body = match timeout(REQUEST_TIMEOUT, to_bytes(body, MAX_BODY_BYTES)).await {
        Ok(Ok(bytes)) => bytes,
        Ok(Err(_)) => {
            let error = format!("a request may have {MAX_BODY_BYTES} bytes");
            return problem(StatusCode::PAYLOAD_TOO_LARGE, error);
        }
        Err(_) => return problem(StatusCode::REQUEST_TIMEOUT, "half a request"),
    };
    let answer = next.run(Request::from_parts(parts, Body::from(body)));
    match timeout(ANSWER_PATIENCE, answer).await {
        Ok(response) => response,
        Err(_) => {
            let error = format!("the agent found no answer within {ANSWER_PATIENCE:?}");
            problem(StatusCode::GATEWAY_TIMEOUT, error)
        }
    }
}
