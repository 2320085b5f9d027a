//! The fields of a service that only an agent sets.

use super::record_limits::check_length;
use super::{MAX_REASON_BYTES, RecordError};

/// What an agent publishes about a service, beyond what the library's users can set.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct AgentDetails {
    /// Whether the service keeps running while its node restarts, because it is another process.
    pub outlives_node: bool,
    /// Whether nothing would notice that the service has stopped, because its agent has neither a
    /// health check nor a lease for it.
    pub is_unchecked: bool,
    /// Whether a health check is waiting for the service, or got its last answer late.
    pub is_slow: bool,
    /// Why the service has its status or is slow, such as `HTTP status 500`. At most
    /// [`MAX_REASON_BYTES`].
    pub reason: Option<Box<str>>,
    /// Bytes that only agents decode, and that a node passes on unread. They count towards
    /// [`MAX_RECORD_BYTES`](crate::MAX_RECORD_BYTES).
    pub extension: Box<[u8]>,
}

impl AgentDetails {
    pub(super) fn check(&self) -> Result<(), RecordError> {
        check_length("reason", self.reason.as_deref().unwrap_or_default(), MAX_REASON_BYTES)
    }
}
