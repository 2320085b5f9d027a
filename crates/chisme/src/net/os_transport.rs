//! The production transport, on the operating system's sockets.

use std::io;
use std::net::SocketAddr;

use super::interfaces::{self, GuessedEndpoints};
use super::tcp;
use super::transport::{Addresses, Connecting, Connection, Listener, Received, Transport};
use super::udp::{self, Sockets};
use crate::system::BoxFuture;

/// A [`Transport`] backed by real UDP and TCP sockets.
#[derive(Debug)]
pub(crate) struct OsTransport {
    sockets: Sockets,
    /// The auto-detected endpoints. `None` if the user has configured explicit addresses.
    guess: Option<GuessedEndpoints>,
}

impl OsTransport {
    /// Binds a socket to each of `addrs`. Fails if any address cannot be bound.
    pub(crate) fn bind(addrs: &[SocketAddr]) -> Result<Self, (SocketAddr, io::Error)> {
        Ok(Self { sockets: Sockets::bind(addrs)?, guess: None })
    }
}

impl Transport for OsTransport {
    fn local_addrs(&self) -> Vec<SocketAddr> {
        self.sockets.local_addrs()
    }

    fn readable(&mut self) -> BoxFuture<'_, ()> {
        // Ignore an error here, because the next read reports it.
        Box::pin(async { _ = self.sockets.readable().await })
    }

    fn try_receive(&mut self, buffer: &mut [u8]) -> io::Result<Received> {
        self.sockets.try_receive(buffer)
    }

    fn end_of_datagram(&mut self) {
        self.sockets.end_of_datagram();
    }

    fn send(&mut self, bytes: &[u8], to: SocketAddr) -> io::Result<()> {
        self.sockets.send(bytes, to)
    }

    fn send_probe(&mut self, bytes: &[u8], to: SocketAddr) -> Option<BoxFuture<'static, bool>> {
        let socket = udp::send_connected(bytes, self.sockets.source_for(to), to).ok()?;
        Some(Box::pin(async move { udp::is_refused(&socket).await }))
    }

    fn send_from_new_socket(
        &mut self,
        bytes: &[u8],
        to: SocketAddr,
    ) -> Option<BoxFuture<'static, Option<Vec<u8>>>> {
        let socket = udp::send_connected(bytes, self.sockets.source_for(to), to);
        // If the send failed, return a future that yields no reply. Returning `None` would make the
        // driver use the main socket, but the point is to test connectivity from a new port.
        Some(Box::pin(async { udp::receive_reply(socket.ok()?).await }))
    }

    fn probe_host(&self, member: SocketAddr) -> BoxFuture<'static, io::Result<()>> {
        Box::pin(tcp::probe_host(self.sockets.source_for(member), member))
    }

    fn connect(&self, to: SocketAddr) -> Connecting {
        let from = self.sockets.source_for(to);
        Box::pin(async move { Ok(Box::new(tcp::connect(from, to).await?) as Connection) })
    }

    fn listen(&mut self) -> Vec<(SocketAddr, io::Result<Box<dyn Listener>>)> {
        let mut listeners = Vec::new();
        for (addr, listener) in self.sockets.listeners() {
            listeners.push((addr, listener.map(|listener| Box::new(listener) as _)));
        }
        listeners
    }

    fn advertise(&mut self, wanted: &[SocketAddr]) -> Addresses {
        let bound = self.sockets.local_addrs();
        let (endpoints, is_guess) = interfaces::advertised(&bound, wanted);
        self.guess = is_guess.then(|| GuessedEndpoints::new(bound, endpoints));
        Addresses { endpoints, is_guess, all: interfaces::addresses() }
    }

    fn changed_addresses(&mut self) -> Option<Addresses> {
        let (endpoints, all) = self.guess.as_mut()?.changed()?;
        Some(Addresses { endpoints, is_guess: true, all })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn explicit_advertise_address_disables_auto_detection() {
        let mut transport = OsTransport::bind(&[([0, 0, 0, 0], 0).into()]).expect("a free port");
        transport.advertise(&[]);
        assert!(transport.guess.is_some());
        transport.advertise(&[([192, 0, 2, 1], 4747).into()]);
        assert!(
            transport.guess.is_none(),
            "a new address of the host would replace that of the user"
        );
        transport.advertise(&[]);
        assert!(transport.guess.is_some());
    }
}
