//! The JSON representation of why a member is down.

use std::time::Duration;

use chisme_proto::{DownReason, NodeName, ParseError};
use serde::{Deserialize, Serialize};

/// Why a member is down, and which node detected the failure.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub(crate) struct DownCause {
    /// `no_response`, `process_exited`, `frozen` or `restarted`. Later versions may add others.
    pub(crate) reason: String,
    /// How long the detecting node had probed the member without a response, in milliseconds.
    pub(crate) silence_ms: u64,
    /// The member that detected the failure, `name@host`. Absent if the agent's own node detected
    /// it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schema(nullable = false))]
    pub(crate) reported_by: Option<String>,
    /// A human-readable, one-line description of the cause. The wording may change.
    pub(crate) text: String,
}

impl DownCause {
    /// Converts to the library's type. An unknown reason yields `None` rather than an error, so
    /// that an older client can still list a newer agent's members.
    pub(super) fn parse(&self) -> Result<Option<chisme_proto::DownCause>, ParseError> {
        let Ok(reason) = self.reason.parse::<DownReason>() else { return Ok(None) };
        let mut cause =
            chisme_proto::variants::down_cause(reason, Duration::from_millis(self.silence_ms));
        if let Some(reporter) = &self.reported_by {
            cause.reported_by = Some(NodeName::parse(reporter)?);
        }
        Ok(Some(cause))
    }
}

impl From<&chisme_proto::DownCause> for DownCause {
    fn from(cause: &chisme_proto::DownCause) -> Self {
        Self {
            reason: cause.reason.to_string(),
            silence_ms: u64::try_from(cause.silence.as_millis()).unwrap_or(u64::MAX),
            reported_by: cause.reported_by.as_ref().map(NodeName::to_string),
            text: cause.to_string(),
        }
    }
}
