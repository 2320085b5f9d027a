//! Enforces request and response timeouts, limits the size of request bodies, and refuses the
//! blocking queries for which a listener has no room.

use std::time::Duration;

use axum::body::{Body, to_bytes};
use axum::extract::{Extension, Request};
use axum::http::{StatusCode, Uri, header};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use tokio::time::timeout;

use super::errors::problem;
use super::server::REQUEST_TIMEOUT;
use crate::listener::clients::Client;
use crate::services::clock::within;

/// The handler timeout. Long enough for `/v1/connect` to resolve a name and try 16 unresponsive
/// ports.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(25);

/// The paths of blocking queries, which end at their own `wait` time.
const BLOCKING_PATHS: [&str; 2] = ["/v1/health/", "/v1/catalog/"];

/// The maximum request body size. This is enough for the largest record, including the overhead of
/// JSON quoting and escaping.
const MAX_BODY_BYTES: usize = 4 * chisme::MAX_RECORD_BYTES;

/// Middleware that enforces the body size limit, the body timeout and the handler timeout.
pub(crate) async fn limit_request(
    Extension(client): Extension<Client>,
    request: Request,
    next: Next,
) -> Response {
    let (parts, mut body) = request.into_parts();
    if parts.method.is_safe() {
        // Discard the body of a read request so that unauthenticated clients cannot use it to
        // exhaust memory.
        body = Body::empty();
    }
    let body = match timeout(REQUEST_TIMEOUT, to_bytes(body, MAX_BODY_BYTES)).await {
        Ok(Ok(bytes)) => bytes,
        Ok(Err(_)) => {
            let error = format!("the request body exceeds {MAX_BODY_BYTES} bytes");
            return problem(StatusCode::PAYLOAD_TOO_LARGE, error);
        }
        Err(_) => return problem(StatusCode::REQUEST_TIMEOUT, "the body timed out"),
    };
    let may_block = BLOCKING_PATHS.iter().any(|prefix| parts.uri.path().starts_with(prefix));
    let is_blocking_query = may_block && has_index(&parts.uri);
    let answer = next.run(Request::from_parts(parts, Body::from(body)));
    if is_blocking_query {
        return client.unless_refused(answer).await.unwrap_or_else(too_many_queries);
    }
    if may_block {
        return answer.await;
    }
    // Don't count time that the agent spends frozen. Otherwise a nearly complete request would time
    // out as soon as the agent resumes, and the client would not know whether it took effect.
    match within(RESPONSE_TIMEOUT, answer).await {
        Some(response) => response,
        None => {
            let error = format!("the request timed out after {RESPONSE_TIMEOUT:?}");
            problem(StatusCode::GATEWAY_TIMEOUT, error)
        }
    }
}

fn has_index(uri: &Uri) -> bool {
    let mut parameters = url::form_urlencoded::parse(uri.query().unwrap_or_default().as_bytes());
    parameters.any(|(key, _)| key == "index")
}

fn too_many_queries() -> Response {
    let error = "the agent has no room for this blocking query: use fewer, or spread them over several agents";
    ([(header::RETRY_AFTER, "1")], problem(StatusCode::TOO_MANY_REQUESTS, error)).into_response()
}

#[cfg(test)]
mod tests {
    use tokio::time::{advance, sleep};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn freeze_does_not_use_up_the_timeout() {
        let frozen = async {
            advance(Duration::from_secs(70)).await;
            sleep(Duration::from_secs(5)).await;
        };
        assert_eq!(within(RESPONSE_TIMEOUT, frozen).await, Some(()));
        assert_eq!(within(RESPONSE_TIMEOUT, sleep(2 * RESPONSE_TIMEOUT)).await, None);
    }
}
