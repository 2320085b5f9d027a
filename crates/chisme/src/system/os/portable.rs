//! Stubs for the Linux-only kernel features. Callers need fallbacks anyway, because a Linux sandbox
//! may also lack these features.

use std::io::{self, ErrorKind};
use std::net::IpAddr;
use std::time::Duration;

use socket2::SockRef;

/// A stub for platforms without timerfd support. The node uses tokio's timer instead.
#[derive(Debug)]
pub(crate) enum KernelTimer {}

impl KernelTimer {
    pub(crate) fn new() -> io::Result<Self> {
        Err(ErrorKind::Unsupported.into())
    }

    pub(crate) fn arm(&self, _delay: Duration) -> io::Result<()> {
        match *self {}
    }

    pub(crate) async fn expired(&self) {
        match *self {}
    }
}

/// A stub for platforms without netlink support. The node polls for address changes instead.
#[derive(Debug)]
pub(crate) enum AddressNotifications {}

impl AddressNotifications {
    pub(crate) fn subscribe() -> io::Result<Self> {
        Err(ErrorKind::Unsupported.into())
    }

    pub(crate) fn discard(&self) -> bool {
        match *self {}
    }

    pub(crate) async fn arrived(&self) -> io::Result<()> {
        match *self {}
    }
}

/// Does nothing. Each host probe then takes a place in the member's accept queue.
pub(crate) fn delay_acks(_socket: &SockRef<'_>) {}

/// Does nothing. On a link with a small MTU, the node probes for a smaller datagram size instead.
pub(crate) fn allow_fragments(_socket: &SockRef<'_>) {}

/// Returns an empty list because temporary IPv6 addresses cannot be detected on this platform. The
/// node may therefore advertise such an address and have to replace it later.
pub(crate) fn temporary_addresses() -> Vec<IpAddr> {
    Vec::new()
}

/// Always true, because libc is linked dynamically on these systems.
pub(crate) fn can_call_system_resolver() -> bool {
    true
}
