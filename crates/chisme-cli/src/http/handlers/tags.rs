//! Reads and changes the tags of this node.

use std::collections::BTreeMap;

use axum::Json;
use axum::extract::State;
use axum::response::{IntoResponse, Response};
use chisme_proto::RecordEdit;

use crate::api::services::TagChanges;
use crate::http::errors::changed;
use crate::http::handler_state::HandlerState;
use crate::http::json_body::JsonBody;
#[cfg(test)]
use crate::http::openapi::responses::{Done, Forbidden, Invalid, Malformed, Unavailable};

/// List the tags of this node.
#[cfg_attr(test, utoipa::path(
    get, path = "/v1/tags",
    responses((status = 200, description = "The tags", body = BTreeMap<String, String>)),
))]
pub(crate) async fn tags(State(shared): State<HandlerState>) -> Response {
    Json(&shared.agent.cluster.record().tags).into_response()
}

/// Replace all tags of this node.
#[cfg_attr(test, utoipa::path(
    put, path = "/v1/tags",
    request_body = BTreeMap<String, String>,
    responses(Done, Malformed, Forbidden, Invalid, Unavailable),
))]
pub(crate) async fn set_tags(
    State(shared): State<HandlerState>,
    JsonBody(tags): JsonBody<BTreeMap<String, String>>,
) -> Response {
    let result = shared.agent.cluster.set_tags(tags).await;
    shared.agent.services.save().await;
    changed(result)
}

/// Set or remove individual tags.
///
/// A `null` value removes the tag.
#[cfg_attr(test, utoipa::path(
    patch, path = "/v1/tags",
    request_body = BTreeMap<String, Option<String>>,
    responses(Done, Malformed, Forbidden, Invalid, Unavailable),
))]
pub(crate) async fn change_tags(
    State(shared): State<HandlerState>,
    JsonBody(tags): JsonBody<TagChanges>,
) -> Response {
    let mut set = BTreeMap::new();
    let mut removed = Vec::new();
    for (key, value) in tags {
        match value {
            Some(value) => _ = set.insert(key, value),
            None => removed.push(key),
        }
    }
    let edits = vec![RecordEdit::RemoveTags(removed), RecordEdit::MergeTags(set)];
    let result = shared.agent.cluster.edit_record(RecordEdit::All(edits)).await;
    shared.agent.services.save().await;
    changed(result)
}
