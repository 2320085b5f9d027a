//! Keeps client connections from using up the file descriptors that health checks and the node need.

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

/// The number of descriptors that an agent asks for. The connections of all listeners take up to two thirds of them,
/// and a burst of new ones another quarter for a moment.
pub(crate) const TARGET_LIMIT: u64 = 4096;

/// Raises the soft limit of the process towards [`TARGET_LIMIT`], as far as the hard limit allows. It is often only 1,024.
pub(crate) fn raise_limit() {
    if available() == TARGET_LIMIT {
        return;
    }
    let maximum = getrlimit(Resource::Nofile).maximum;
    let current = Some(maximum.unwrap_or(TARGET_LIMIT).min(TARGET_LIMIT));
    // If this fails, the listeners take fewer connections.
    _ = setrlimit(Resource::Nofile, Rlimit { current, maximum });
}

/// Returns how many of `connections` a listener or the health checks may open with the present
/// limit.
pub(crate) fn affordable(connections: usize) -> usize {
    let affordable = connections as u64 * available() / TARGET_LIMIT;
    usize::try_from(affordable).unwrap_or(connections).max(1)
}

fn available() -> u64 {
    getrlimit(Resource::Nofile).current.unwrap_or(TARGET_LIMIT).min(TARGET_LIMIT)
}
