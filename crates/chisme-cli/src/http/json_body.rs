//! Parses the JSON body of a request.

use axum::Json;
use axum::body::Bytes;
use axum::extract::rejection::JsonRejection;
use axum::extract::{FromRequest, Request};
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use serde::de::DeserializeOwned;

use super::errors::problem;

/// A JSON body extractor. Unlike [`Json`], it ignores the content type and reports parse errors in
/// the API's error format.
pub(super) struct JsonBody<T>(pub(super) T);

impl<T: DeserializeOwned, S: Send + Sync> FromRequest<S> for JsonBody<T> {
    type Rejection = Response;

    async fn from_request(request: Request, state: &S) -> Result<Self, Response> {
        let bytes = Bytes::from_request(request, state).await;
        let bytes = bytes.map_err(IntoResponse::into_response)?;
        Json::from_bytes(&bytes).map(|Json(input)| Self(input)).map_err(|error: JsonRejection| {
            problem(StatusCode::BAD_REQUEST, chisme_terminal::with_causes(&error))
        })
    }
}
