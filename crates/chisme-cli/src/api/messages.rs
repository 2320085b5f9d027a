//! The messages that clients publish and subscribe to.

use serde::{Deserialize, Serialize};

/// A message, or the news that some are missing: a line of `chisme subscribe --json`, and the data of a server-sent event.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct MessageLine {
    pub(crate) event: MessageEvent,
    /// The member that has sent the message, or whose messages are missing. None if it may be any member.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) from: Option<String>,
    /// None if messages are missing. They may be of any topic.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) topic: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) data: Option<String>,
}

/// What a [`MessageLine`] reports.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum MessageEvent {
    Message,
    Missed,
}

impl MessageEvent {
    /// Returns the same name as in JSON.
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
pub(crate) struct PublishRequest {
    pub(crate) data: String,
    /// Whether later subscribers and newcomers get it first.
    #[serde(default)]
    pub(crate) latest: bool,
}
