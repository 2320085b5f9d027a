//! Keeps client connections from using up the file descriptors that health checks and the node
//! need.

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

/// The open file limit that the agent requests. Client connections use up to two thirds of the
/// limit, and a batch of newly accepted connections can briefly use another quarter.
pub(crate) const TARGET_LIMIT: u64 = 4096;

/// Raises the soft limit on open files to [`TARGET_LIMIT`] or to the hard limit, whichever is
/// lower. The default soft limit is often only 1,024.
pub(crate) fn raise_limit() {
    if available() == TARGET_LIMIT {
        return;
    }
    let maximum = getrlimit(Resource::Nofile).maximum;
    let current = Some(maximum.unwrap_or(TARGET_LIMIT).min(TARGET_LIMIT));
    // Failure is not fatal: the listeners just accept fewer connections.
    _ = setrlimit(Resource::Nofile, Rlimit { current, maximum });
}

/// Scales a connection limit down proportionally if the open file limit is below [`TARGET_LIMIT`].
pub(crate) fn scale_to_limit(connections: usize) -> usize {
    let scaled = connections as u64 * available() / TARGET_LIMIT;
    usize::try_from(scaled).unwrap_or(connections).max(1)
}

fn available() -> u64 {
    getrlimit(Resource::Nofile).current.unwrap_or(TARGET_LIMIT).min(TARGET_LIMIT)
}
