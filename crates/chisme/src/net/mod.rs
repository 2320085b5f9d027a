//! Sockets and network interfaces. Nothing here knows what a datagram means.

pub(crate) mod address_watch;
mod icmp;
mod interfaces;
pub(crate) mod lifelines;
pub(crate) mod os_transport;
mod reply_source;
mod tcp;
pub(crate) mod transport;
mod udp;
