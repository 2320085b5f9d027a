//! The transport trait: a node's interface to the network, real or simulated.

use std::io;
use std::net::{IpAddr, SocketAddr};

use chisme_proto::Endpoints;
use tokio::io::{AsyncRead, AsyncWrite};

use crate::system::BoxFuture;

/// The size of the buffer for datagrams that the kernel has put together.
pub(crate) const MAX_RECEIVE_BYTES: usize = 1 << 16;

/// The bound port of a node: datagrams, ICMP errors, TCP connections, and the addresses of its host.
///
/// Only datagrams are required. The other methods describe a network without ICMP and TCP by default, on which a crashed
/// process looks like a dead host.
pub(crate) trait Transport: Send + Sync {
    /// Returns the bound addresses.
    fn local_addrs(&self) -> Vec<SocketAddr>;

    /// Waits until a datagram can be read. Cancel safe.
    fn readable(&mut self) -> BoxFuture<'_, ()>;

    /// Reads the next datagrams. Fails with `WouldBlock` if none has arrived.
    fn try_receive(&mut self, buffer: &mut [u8]) -> io::Result<Received>;

    /// The last datagrams have been handled. What the node sends from now on is no answer to them.
    fn end_of_datagram(&mut self) {}

    /// Sends one datagram. Returns false if the network did not accept it.
    fn send(&mut self, bytes: &[u8], to: SocketAddr) -> bool;

    /// Sends a datagram, and returns whether the host refuses it because no process listens. None if nothing was sent.
    fn send_probe(&mut self, _bytes: &[u8], _to: SocketAddr) -> Option<BoxFuture<'static, bool>> {
        None
    }

    /// Sends a datagram from a new port, and returns the reply if one comes. None if the network
    /// has no such ports.
    fn send_from_new_socket(
        &mut self,
        _bytes: &[u8],
        _to: SocketAddr,
    ) -> Option<BoxFuture<'static, Option<Vec<u8>>>> {
        None
    }

    /// Returns whether the kernel of a member's host answers.
    fn probe_host(&self, _member: SocketAddr) -> BoxFuture<'static, bool> {
        Box::pin(async { false })
    }

    /// Opens a TCP connection when the future is polled.
    fn connect(&self, _to: SocketAddr) -> Connecting {
        Box::pin(async { Err(io::ErrorKind::Unsupported.into()) })
    }

    /// Listens for TCP connections at each bound address.
    fn listen(&mut self) -> Vec<(SocketAddr, io::Result<Box<dyn Listener>>)> {
        Vec::new()
    }

    /// Returns what to advertise from now on: the addresses that the user wants, or else those of the host.
    fn advertise(&mut self, wanted: &[SocketAddr]) -> Addresses {
        let bound = self.local_addrs();
        let endpoints = wanted_endpoints(&bound, if wanted.is_empty() { &bound } else { wanted });
        Addresses { endpoints, is_guess: false, all: bound.iter().map(SocketAddr::ip).collect() }
    }

    /// Returns the new addresses if the last ones were a guess, and the host has others now.
    fn changed_addresses(&mut self) -> Option<Addresses> {
        None
    }
}

/// Datagrams of one sender, which the kernel may have put together.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Received {
    pub(crate) from: SocketAddr,
    pub(crate) len: usize,
    /// The length of each datagram. Only the last one may be shorter.
    pub(crate) segment_len: usize,
}

impl Received {
    pub(crate) const fn one(from: SocketAddr, len: usize) -> Self {
        Self { from, len, segment_len: len }
    }
}

/// Where others reach a node.
#[derive(Debug)]
pub(crate) struct Addresses {
    pub(crate) endpoints: Endpoints,
    /// Whether the endpoints were chosen among several, without the user.
    pub(crate) is_guess: bool,
    /// All addresses of the host.
    pub(crate) all: Vec<IpAddr>,
}

/// Returns the endpoints that the user wants to advertise. Port 0 stands for the bound port.
pub(crate) fn wanted_endpoints(bound: &[SocketAddr], wanted: &[SocketAddr]) -> Endpoints {
    let mut endpoints = Endpoints::default();
    for addr in wanted {
        let same_family = bound.iter().find(|bound| bound.is_ipv4() == addr.is_ipv4());
        let port = match addr.port() {
            0 => same_family.or(bound.first()).map_or(0, SocketAddr::port),
            port => port,
        };
        endpoints.set(SocketAddr::new(addr.ip(), port));
    }
    endpoints
}

/// A TCP connection.
pub(crate) type Connection = Box<dyn Stream>;

/// A TCP connection that is being opened.
pub(crate) type Connecting = BoxFuture<'static, io::Result<Connection>>;

/// A stream of bytes in both directions.
pub(crate) trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}

impl<S: AsyncRead + AsyncWrite + Send + Unpin> Stream for S {}

/// Accepts TCP connections.
pub(crate) trait Listener: Send {
    /// Returns the next connection and its source. Cancel safe.
    fn next(&mut self) -> BoxFuture<'_, io::Result<(Connection, SocketAddr)>>;
}
