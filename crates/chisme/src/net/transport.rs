//! The transport trait: a node's interface to the network, real or simulated.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use chisme_proto::Endpoints;
use tokio::io::{AsyncRead, AsyncWrite};

use crate::system::BoxFuture;

/// The read buffer size, large enough for a batch of datagrams coalesced by the kernel (GRO).
pub(crate) const MAX_RECEIVE_BYTES: usize = 1 << 16;

/// A node's access to the network: datagrams, ICMP errors, TCP connections and local addresses.
pub trait Transport: Send + Sync {
    /// Returns the bound addresses.
    fn local_addrs(&self) -> Vec<SocketAddr>;

    /// Waits until a datagram can be read. Cancel safe.
    fn readable(&mut self) -> BoxFuture<'_, ()>;

    /// Reads one datagram or a coalesced batch. Fails with `WouldBlock` if nothing is pending.
    fn try_receive(&mut self, buffer: &mut [u8]) -> io::Result<Received>;

    /// Marks the received datagrams as handled, so that later sends do not count as replies.
    fn end_of_datagram(&mut self) {}

    /// Sends one datagram.
    fn send(&mut self, bytes: &[u8], to: SocketAddr) -> io::Result<()>;

    /// Sends a datagram and returns a future that resolves to true on an ICMP "port unreachable".
    /// Returns `None` if nothing was sent.
    fn send_probe(&mut self, bytes: &[u8], to: SocketAddr) -> Option<BoxFuture<'static, bool>>;

    /// Sends a datagram from a temporary socket and returns a future for the reply. Returns `None`
    /// if the transport does not support temporary sockets.
    fn send_from_new_socket(
        &mut self,
        _bytes: &[u8],
        _to: SocketAddr,
    ) -> Option<BoxFuture<'static, Option<Vec<u8>>>> {
        None
    }

    /// Begins a TCP handshake with a member's port. Fails with `ConnectionRefused` on a reset.
    fn probe_host(&self, member: SocketAddr) -> BoxFuture<'static, io::Result<()>>;

    /// Returns a future that opens a TCP connection. Nothing is sent until the future is polled.
    fn connect(&self, to: SocketAddr) -> Connecting;

    /// Listens for TCP connections at each bound address.
    fn listen(&mut self) -> Vec<(SocketAddr, io::Result<Box<dyn Listener>>)>;

    /// Selects and returns the addresses to advertise: `wanted`, or the host's own addresses if
    /// `wanted` is empty.
    fn advertise(&mut self, wanted: &[SocketAddr]) -> Addresses;

    /// Returns the new addresses if they are auto-detected and have changed.
    fn changed_addresses(&mut self) -> Option<Addresses> {
        None
    }
}

/// Describes one read: a single datagram, or several from the same sender that the kernel has
/// coalesced (GRO).
#[derive(Clone, Copy, Debug)]
pub struct Received {
    /// The sender.
    pub from: SocketAddr,
    /// The length of all datagrams together.
    pub len: usize,
    /// The length of each datagram. Only the last one may be shorter.
    pub segment_len: usize,
    /// How long the datagrams have waited in the socket, if that is known.
    pub age: Option<Duration>,
}

impl Received {
    /// Describes a single datagram of unknown age.
    #[cfg(feature = "test-util")]
    pub const fn one(from: SocketAddr, len: usize) -> Self {
        Self { from, len, segment_len: len, age: None }
    }
}

/// The addresses at which peers can reach this node.
#[derive(Debug)]
pub struct Addresses {
    /// The addresses to advertise.
    pub endpoints: Endpoints,
    /// Whether the endpoints were auto-detected rather than configured.
    pub is_guess: bool,
    /// All addresses of the host.
    pub all: Vec<IpAddr>,
}

/// Converts the configured advertise addresses to endpoints, replacing port 0 with the bound port.
pub fn wanted_endpoints(bound: &[SocketAddr], wanted: &[SocketAddr]) -> Endpoints {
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
pub type Connection = Box<dyn Stream>;

/// A TCP connection that is being opened.
pub type Connecting = BoxFuture<'static, io::Result<Connection>>;

/// A bidirectional byte stream.
pub trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}

impl<S: AsyncRead + AsyncWrite + Send + Unpin> Stream for S {}

/// Accepts TCP connections.
pub trait Listener: Send {
    /// Accepts the next connection and returns it with the peer's address. Cancel safe.
    fn next(&mut self) -> BoxFuture<'_, io::Result<(Connection, SocketAddr)>>;
}
