//! The JSON representation of why a member is down.

use chisme::NodeName;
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

impl From<&chisme::DownCause> for DownCause {
    fn from(cause: &chisme::DownCause) -> Self {
        Self {
            reason: cause.reason.to_string(),
            silence_ms: u64::try_from(cause.silence.as_millis()).unwrap_or(u64::MAX),
            reported_by: cause.reported_by.as_ref().map(NodeName::to_string),
            text: cause.to_string(),
        }
    }
}
