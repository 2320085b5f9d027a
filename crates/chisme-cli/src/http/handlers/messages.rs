//! Publishes messages and streams them to subscribers as server-sent events.

use std::time::Duration;

use axum::Json;
use axum::extract::{Path, State};
use axum::http::{HeaderMap, StatusCode};
use axum::response::sse::{Event, Sse};
use axum::response::{IntoResponse, Response};
use chisme::PublishError;
use chisme::internal::MAX_TOPIC_BYTES;
use tokio::time::timeout;

use super::events::KEEP_ALIVE_INTERVAL;
use crate::api::messages::PublishRequest;
use crate::http::errors::{invalid, problem};
use crate::http::extract::{HandlerState, JsonBody};
#[cfg(test)]
use crate::http::openapi::responses::{Done, Forbidden, Invalid, Malformed, Unavailable};

/// Subscribe to a topic.
///
/// Server-sent events: each message of the topic, and `missed` where messages may be missing. A
/// client that reconnects with `Last-Event-ID` receives the messages it missed, or a `missed`
/// event. Events that carry only an ID are sent at the start and as keep-alives.
#[cfg_attr(test, utoipa::path(
    get, path = "/v1/messages/{name}",
    params(
        ("name" = String, Path, description = "The topic. It may contain slashes."),
        ("Last-Event-ID" = Option<String>, Header, nullable = false, description = "The ID of the last event that the client received."),
    ),
    responses(
        (status = 200, description = "Each event has an id, a kind, and a Message as data", body = crate::api::messages::MessageLine, content_type = "text/event-stream"),
        Forbidden, Invalid,
    ),
))]
pub(crate) async fn messages(
    State(shared): State<HandlerState>,
    Path(topic): Path<String>,
    headers: HeaderMap,
) -> Response {
    if topic.len() > MAX_TOPIC_BYTES {
        return invalid(format!("a topic can have at most {MAX_TOPIC_BYTES} bytes"));
    }
    let known = headers.get("last-event-id").and_then(|id| id.to_str().ok());
    let reader = shared.agent.messages.read(topic, known);
    let start = (reader, Duration::ZERO);
    let stream = futures_util::stream::unfold(start, async |(mut reader, idle_timeout)| {
        let event = if let Ok(next) = timeout(idle_timeout, reader.next()).await {
            let (id, line) = next?;
            let event = Event::default().id(id).event(line.event.as_str()).json_data(&line);
            event.expect("a line is valid JSON")
        } else {
            // Send an event containing only an ID when the stream starts and whenever it is idle.
            // This gives the client a position to resume from after a disconnect.
            Event::default().id(reader.position())
        };
        Some((Ok::<_, !>(event), (reader, KEEP_ALIVE_INTERVAL)))
    });
    Sse::new(stream).into_response()
}

/// Publish a message to all members.
///
/// The request returns once two members have the message, or after a second once one has it. An
/// agent without peers returns at once. An error message states whether the message may have been
/// delivered.
#[cfg_attr(test, utoipa::path(
    post, path = "/v1/messages/{name}",
    params(("name" = String, Path, description = "The topic. It may contain slashes.")),
    request_body = PublishRequest,
    responses(Done, Malformed, Forbidden, Invalid, Unavailable),
))]
pub(crate) async fn publish(
    State(shared): State<HandlerState>,
    Path(topic): Path<String>,
    JsonBody(message): JsonBody<PublishRequest>,
) -> Response {
    match shared.agent.cluster.publish(&topic, message.data).await {
        Ok(()) => Json(()).into_response(),
        Err(error @ (PublishError::Topic | PublishError::TooLong(_))) => invalid(error),
        Err(error) => problem(StatusCode::SERVICE_UNAVAILABLE, error.to_string()),
    }
}
