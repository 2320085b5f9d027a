//! The client address that per-client limits are keyed by.

use std::fmt;
use std::net::{IpAddr, SocketAddr};

/// Where a connection comes from. A listener divides its resources fairly between sources.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Source {
    /// The Unix socket, whose clients all belong to one user.
    Local,
    Ip(IpAddr),
}

impl fmt::Display for Source {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Local => f.write_str("the Unix socket"),
            Self::Ip(ip) => ip.fmt(f),
        }
    }
}

impl From<SocketAddr> for Source {
    fn from(addr: SocketAddr) -> Self {
        Self::Ip(addr.ip().to_canonical())
    }
}

impl From<tokio::net::unix::SocketAddr> for Source {
    fn from(_: tokio::net::unix::SocketAddr) -> Self {
        Self::Local
    }
}
