//! Where a member can be probed, and from which socket.

use std::net::SocketAddr;
use std::time::Duration;

use crate::context::Context;
use crate::membership::Entry;

/// How long a source address counts at which a member has not answered.
const SOURCE_LIFETIME: Duration = Duration::from_secs(60);

/// The socket from which a probe is sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Socket {
    Main,
    /// It begins a new flow, as the call of a client does.
    New,
}

/// Returns all addresses at which a member may be: those that it names, where it has answered, and
/// where it was seen.
pub(super) fn addresses(entry: &Entry, cx: &Context<'_>) -> Vec<SocketAddr> {
    let mut all = cx.local.candidates(&entry.endpoints());
    if let Some(path) = entry.path()
        && !all.contains(&path)
    {
        all.push(path);
    }
    if let Some((source, at)) = entry.seen()
        && cx.now.saturating_since(at) < SOURCE_LIFETIME
        && !all.contains(&source)
    {
        all.push(source);
    }
    all
}
