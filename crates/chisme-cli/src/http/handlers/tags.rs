//! Reads and changes the tags of this node.

use std::collections::BTreeMap;

use axum::Json;
use axum::extract::State;
use axum::response::{IntoResponse, Response};

use crate::api::services::TagChanges;
use crate::http::errors::changed;
use crate::http::extract::{HandlerState, JsonBody};
#[cfg(test)]
use crate::http::openapi::responses::{Done, Forbidden, Invalid, Malformed, NotSaved, Unavailable};
use crate::services::desired::change::Change;

/// List the tags of this node.
#[cfg_attr(test, utoipa::path(
    get, path = "/v1/tags",
    responses((status = 200, description = "The tags", body = BTreeMap<String, String>)),
))]
pub(crate) async fn tags(State(shared): State<HandlerState>) -> Response {
    Json(shared.agent.registry.state().tags()).into_response()
}

/// Replace all tags of this node.
#[cfg_attr(test, utoipa::path(
    put, path = "/v1/tags",
    request_body = BTreeMap<String, String>,
    responses(Done, Malformed, Forbidden, Invalid, Unavailable, NotSaved),
))]
pub(crate) async fn set_tags(
    State(shared): State<HandlerState>,
    JsonBody(tags): JsonBody<BTreeMap<String, String>>,
) -> Response {
    changed(shared.agent.registry.apply(Change::ReplaceTags(tags)).await)
}

/// Set or remove individual tags.
///
/// A `null` value removes the tag.
#[cfg_attr(test, utoipa::path(
    patch, path = "/v1/tags",
    request_body = BTreeMap<String, Option<String>>,
    responses(Done, Malformed, Forbidden, Invalid, Unavailable, NotSaved),
))]
pub(crate) async fn change_tags(
    State(shared): State<HandlerState>,
    JsonBody(tags): JsonBody<TagChanges>,
) -> Response {
    changed(shared.agent.registry.apply(Change::EditTags(tags)).await)
}
