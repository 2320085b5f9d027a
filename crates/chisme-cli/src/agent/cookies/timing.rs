//! How long an agent waits for the members during a change of the cookie, and how often it asks.

use std::time::Duration;

/// How long to wait for all members to accept a new cookie before switching to it anyway.
pub(super) const SWITCH_TIMEOUT: Duration = Duration::from_secs(180);

/// The minimum interval between polls of the members' keys. In larger clusters, the interval is
/// [`POLL_INTERVAL_PER_MEMBER`] times the number of members, so that each agent averages at most 20
/// queries per second.
const MIN_POLL_INTERVAL: Duration = Duration::from_secs(1);
const POLL_INTERVAL_PER_MEMBER: Duration = Duration::from_millis(50);

/// Returns the time between two polls of the keys of that many members.
pub(super) fn poll_interval(members: usize) -> Duration {
    let count = u32::try_from(members).unwrap_or(u32::MAX);
    MIN_POLL_INTERVAL.max(POLL_INTERVAL_PER_MEMBER * count)
}
