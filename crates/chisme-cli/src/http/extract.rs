//! The arguments that handlers extract from a request: the shared state and the JSON body.

use std::sync::Arc;

use axum::Json;
use axum::body::Bytes;
use axum::extract::{FromRequest, FromRequestParts, Request};
use axum::http::StatusCode;
use axum::http::request::Parts;
use axum::response::{IntoResponse, Response};
use axum::routing::MethodRouter;
use serde::de::DeserializeOwned;
use tokio::sync::Mutex;

use super::access::Access;
use super::errors::problem;
use crate::agent::AgentState;

/// The state that all handlers of a listener share.
#[derive(Clone)]
pub(crate) struct HandlerState {
    pub(crate) agent: Arc<AgentState>,
    /// Ensures that only one status report is built at a time, so that concurrent clients cannot
    /// fill the node's request queue.
    pub(crate) reporting: Arc<Mutex<()>>,
    pub(crate) access: Access,
    pub(crate) other: OtherApi,
}

/// Paths with their handlers.
pub(crate) type Routes = Vec<(&'static str, MethodRouter<HandlerState>)>;

/// The API of another system, which the listeners serve beside the agent's own.
#[derive(Clone, Copy)]
pub(crate) struct OtherApi {
    pub(crate) routes: fn() -> Routes,
    /// Returns the error message for a path that belongs to that API, but has no route.
    pub(crate) explain_unsupported: fn(&str) -> Option<String>,
}

/// A JSON body extractor. Unlike [`Json`], it ignores the content type and reports parse errors in
/// the API's error format.
pub(crate) struct JsonBody<T>(pub(crate) T);

impl<T: DeserializeOwned, S: Send + Sync> FromRequest<S> for JsonBody<T> {
    type Rejection = Response;

    async fn from_request(request: Request, state: &S) -> Result<Self, Response> {
        let bytes = Bytes::from_request(request, state).await;
        let bytes = bytes.map_err(IntoResponse::into_response)?;
        match Json::from_bytes(&bytes) {
            Ok(Json(body)) => Ok(Self(body)),
            Err(error) => {
                Err(problem(StatusCode::BAD_REQUEST, chisme_terminal::with_causes(&error)))
            }
        }
    }
}

/// Refuses filter parameters on a list that has none, which would otherwise look filtered.
pub(crate) struct NoFilter;

impl<S: Send + Sync> FromRequestParts<S> for NoFilter {
    type Rejection = Response;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, Response> {
        const FILTERS: [&str; 5] = ["tag", "node-meta", "filter", "status", "state"];
        let query = parts.uri.query().unwrap_or_default();
        for (key, _) in url::form_urlencoded::parse(query.as_bytes()) {
            if FILTERS.contains(&&*key) {
                let error = format!(
                    "this list has no parameter {key:?}: use /v1/health/service/NAME?tag=TAG or /v1/catalog/nodes?node-meta=KEY:VALUE"
                );
                return Err(problem(StatusCode::BAD_REQUEST, error));
            }
        }
        Ok(Self)
    }
}
