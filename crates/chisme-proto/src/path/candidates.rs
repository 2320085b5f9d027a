//! Candidate addresses and sockets for probing a member.

use std::net::SocketAddr;
use std::time::Duration;

use crate::context::Context;
use crate::membership::Entry;

/// How long an observed but unvalidated source address remains a candidate.
const SOURCE_LIFETIME: Duration = Duration::from_secs(60);

/// The socket from which a probe is sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Socket {
    Main,
    /// A fresh socket, which starts a new flow just as a client connection would.
    New,
}

/// Returns a member's candidate addresses: its advertised endpoints, its current path, and its most
/// recently observed source address.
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
