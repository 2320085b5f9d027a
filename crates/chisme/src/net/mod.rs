//! Sockets and network interfaces. Nothing here knows what a datagram means.

pub(crate) mod address_watch;
pub(crate) mod icmp;
pub(crate) mod interfaces;
pub(crate) mod lifelines;
mod reply_source;
mod tcp;
pub(crate) mod udp;
