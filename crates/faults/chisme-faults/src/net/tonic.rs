//! Runs tonic in simulated processes.
//!
//! The channels of `chisme-tonic` use the simulated network by themselves. A server needs
//! [`Incoming`], and a plain tonic channel needs [`connect_lazy`].

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};

use chisme_tonic::internal::KEEPALIVE;
use futures_core::Stream;
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tonic::transport::server::{Connected, TcpConnectInfo};
use tonic::transport::{Channel, Endpoint};
use tower::ServiceExt;

use super::http::Connector;
use super::resolve::ToSocketAddrs;
use super::sockets::{TcpListener, TcpStream};
use crate::process::Process;
use crate::world::tcp::Settings;

/// Like `Endpoint::connect_lazy`, on the simulated network.
pub fn connect_lazy(endpoint: Endpoint) -> Channel {
    endpoint.connect_with_connector_lazy(Connector)
}

/// Connects for `chisme_tonic::channel`. Returns `None` outside of a simulated process.
pub(crate) fn connect_if_simulated(endpoint: &Endpoint) -> Option<Channel> {
    Process::current()?;
    Some(endpoint.connect_with_connector_lazy(Connector.map_response(with_keepalive)))
}

/// Gives a simulated socket the options that chisme-tonic sets on a real one.
fn with_keepalive(stream: TokioIo<TcpStream>) -> TokioIo<TcpStream> {
    if let Ok(socket) = stream.inner().tcp().socket(stream.inner().id) {
        socket.settings = Settings {
            has_keepalive: true,
            keepalive_idle: KEEPALIVE.idle,
            keepalive_interval: KEEPALIVE.interval,
            keepalive_probes: KEEPALIVE.probes,
            user_timeout: Some(KEEPALIVE.user_timeout),
            ..Settings::default()
        };
    }
    stream
}

/// The incoming connections of a simulated server, for tonic's `serve_with_incoming`.
#[derive(Debug)]
pub struct Incoming(TcpListener);

/// A connection from [`Incoming`].
#[derive(Debug)]
pub struct Accepted(TcpStream);

impl Incoming {
    /// Listens on the current process's host.
    ///
    /// # Errors
    /// As [`TcpListener::bind`].
    ///
    /// # Panics
    /// Panics outside of a simulated process.
    pub async fn bind(addr: impl ToSocketAddrs) -> io::Result<Self> {
        TcpListener::bind(addr).await.map(Self)
    }
}

impl Stream for Incoming {
    type Item = io::Result<Accepted>;

    fn poll_next(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        self.0.poll_accept(cx).map_ok(|(stream, _)| Accepted(stream)).map(Some)
    }
}

impl Connected for Accepted {
    type ConnectInfo = TcpConnectInfo;

    fn connect_info(&self) -> TcpConnectInfo {
        TcpConnectInfo {
            local_addr: self.0.local_addr().ok(),
            remote_addr: self.0.peer_addr().ok(),
        }
    }
}

impl AsyncRead for Accepted {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_read(cx, buffer)
    }
}

impl AsyncWrite for Accepted {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.0).poll_write(cx, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_shutdown(cx)
    }
}
