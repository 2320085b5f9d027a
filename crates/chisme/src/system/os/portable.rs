//! Replaces the kernel features of Linux on other systems. Callers have a fallback, because a Linux sandbox may lack them too.

use std::io::{self, ErrorKind};
use std::net::IpAddr;
use std::time::Duration;

use socket2::SockRef;
use tokio::net::UdpSocket;

/// Not available: the node uses tokio's timer.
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

/// Not available: the node polls its addresses.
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

/// Not available: the node cannot tell a frozen process from a dead host.
pub(crate) enum IcmpErrors {}

impl IcmpErrors {
    pub(crate) fn enable(_socket: &UdpSocket) -> io::Result<Self> {
        Err(ErrorKind::Unsupported.into())
    }

    pub(crate) fn next_sender(&self) -> io::Result<Option<IpAddr>> {
        match *self {}
    }
}

/// Not available: on a link with a small MTU, the node finds a shorter datagram length by probing.
pub(crate) fn allow_fragments(_socket: &SockRef<'_>) {}

/// Not available: the node may advertise a temporary IPv6 address, and follows when it changes.
pub(crate) fn temporary_addresses() -> Vec<IpAddr> {
    Vec::new()
}

/// The system's C library is always linked dynamically.
pub(crate) fn can_call_system_resolver() -> bool {
    true
}
