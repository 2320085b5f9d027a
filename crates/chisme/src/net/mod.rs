//! Sockets and network interfaces. This module treats datagrams as opaque bytes.

pub(crate) mod address_watch;
mod interfaces;
pub(crate) mod lifelines;
pub(crate) mod os_transport;
mod reply_source;
mod tcp;
pub(crate) mod transport;
mod udp;
