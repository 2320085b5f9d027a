//! The messages that clients publish and subscribe to.

use serde::{Deserialize, Serialize};

/// A message, or a notice that messages were missed, as printed by `chisme subscribe --json`.
/// Server-sent events use the same format for their data.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema), schema(as = Message))]
pub(crate) struct MessageLine {
    pub(crate) event: MessageEvent,
    /// The sender. Absent in `missed` events, because the missed messages may come from any member.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schema(nullable = false))]
    pub(crate) from: Option<String>,
    /// The topic. Absent in `missed` events, because the missed messages may belong to any topic.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schema(nullable = false))]
    pub(crate) topic: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schema(nullable = false))]
    pub(crate) data: Option<String>,
}

/// The kind of event: `message`, or `missed` if messages may have been lost at this point in the
/// stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub(crate) enum MessageEvent {
    Message,
    Missed,
}

impl MessageEvent {
    /// Returns the event name as it appears in JSON.
    pub(crate) const fn as_str(self) -> &'static str {
        match self {
            Self::Message => "message",
            Self::Missed => "missed",
        }
    }
}

/// A message to publish: the body of `POST /v1/messages/{topic}`.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub(crate) struct PublishRequest {
    /// The payload. Payload and topic together are limited to 16 KiB.
    pub(crate) data: String,
}
