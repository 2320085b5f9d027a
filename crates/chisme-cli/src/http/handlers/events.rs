//! Streams the event log as server-sent events.

use std::time::Duration;

use axum::extract::{Query, State};
use axum::http::HeaderMap;
use axum::response::sse::{Event, KeepAlive, Sse};
use axum::response::{IntoResponse, Response};

use crate::api::events::EventsStart;
use crate::http::extract::HandlerState;

/// How often to send a keep-alive on an event stream so that both sides can detect a broken
/// connection.
pub(super) const KEEP_ALIVE_INTERVAL: Duration = Duration::from_secs(15);

/// Stream membership events.
///
/// Server-sent events: a snapshot, then each change. A client that reconnects with `Last-Event-ID`
/// receives the events it missed, or a new snapshot if the agent no longer has them.
#[cfg_attr(test, utoipa::path(
    get, path = "/v1/events",
    params(
        ("Last-Event-ID" = Option<String>, Header, nullable = false, description = "The ID of the last event that the client received."),
        EventsStart,
    ),
    responses(
        (status = 200, description = "Each event has an id, a kind, and an Event as data", body = crate::api::events::EventLine, content_type = "text/event-stream"),
        crate::http::openapi::responses::BadQuery,
    ),
))]
pub(crate) async fn events(
    State(shared): State<HandlerState>,
    Query(start): Query<EventsStart>,
    headers: HeaderMap,
) -> Response {
    let known = headers.get("last-event-id").and_then(|id| id.to_str().ok());
    let reader = match (known, start.past) {
        (None, Some(count)) => shared.agent.event_log.replay(count),
        _ => shared.agent.event_log.follow(known),
    };
    let stream = futures_util::stream::unfold(reader, async |mut reader| {
        let (id, line) = reader.next().await?;
        let event = Event::default().id(id).event(line.event.to_string()).json_data(&line);
        Some((Ok::<_, !>(event.expect("a line is valid JSON")), reader))
    });
    Sse::new(stream).keep_alive(KeepAlive::new().interval(KEEP_ALIVE_INTERVAL)).into_response()
}
