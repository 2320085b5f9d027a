//! The arguments that handlers extract from a request: the shared state and the JSON body.

use std::sync::Arc;

use axum::Json;
use axum::body::Bytes;
use axum::extract::{FromRequest, Request};
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use serde::de::DeserializeOwned;
use tokio::sync::Mutex;

use super::access::Access;
use super::errors::problem;
use crate::agent::state::AgentState;

/// The state that all handlers of a listener share.
#[derive(Clone)]
pub(super) struct HandlerState {
    pub(super) agent: Arc<AgentState>,
    /// Ensures that only one status report is built at a time, so that concurrent clients cannot
    /// fill the node's request queue.
    pub(super) reporting: Arc<Mutex<()>>,
    pub(super) access: Access,
}

/// A JSON body extractor. Unlike [`Json`], it ignores the content type and reports parse errors in
/// the API's error format.
pub(super) struct JsonBody<T>(pub(super) T);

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
