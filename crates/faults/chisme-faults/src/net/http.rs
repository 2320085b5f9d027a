//! The traits through which axum, hyper and tonic accept simulated sockets.

use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::task::{Context, Poll};

use axum::http::Uri;
use hyper_util::client::legacy::connect::{Connected, Connection};
use hyper_util::rt::TokioIo;

use super::sockets::{TcpListener, TcpStream};

/// Opens simulated connections, in place of hyper's `HttpConnector`.
///
/// Pass it to `build` of a `hyper_util::client::legacy::Client`, or to
/// `connect_with_connector_lazy` of a tonic `Endpoint`. Create the client inside the process that
/// uses it.
#[derive(Clone, Copy, Debug, Default)]
pub struct Connector;

impl tower::Service<Uri> for Connector {
    type Response = TokioIo<TcpStream>;
    type Error = io::Error;
    type Future = Pin<Box<dyn Future<Output = io::Result<Self::Response>> + Send>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, uri: Uri) -> Self::Future {
        Box::pin(async move {
            let default_port = if uri.scheme_str() == Some("https") { 443 } else { 80 };
            let addr = (uri.host().unwrap_or_default(), uri.port_u16().unwrap_or(default_port));
            TcpStream::connect(addr).await.map(TokioIo::new)
        })
    }
}

impl Connection for TcpStream {
    fn connected(&self) -> Connected {
        Connected::new()
    }
}

impl axum::serve::Listener for TcpListener {
    type Io = TcpStream;
    type Addr = SocketAddr;

    async fn accept(&mut self) -> (TcpStream, SocketAddr) {
        Self::accept(self).await.expect("a listener is used by the process that has bound it")
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        Self::local_addr(self)
    }
}
