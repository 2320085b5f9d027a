//! Serves the HTTP API on a listener, with one request per connection.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::os::fd::AsFd;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context;
use axum::Router;
use axum::serve::Listener;
use hyper::service::{Service, service_fn};
use hyper::upgrade::OnUpgrade;
use hyper_util::rt::{TokioIo, TokioTimer};
use hyper_util::service::TowerToHyperService;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, TcpStream, UnixStream};
use tokio::runtime::Handle;
use tokio::sync::watch;
use tokio_io_timeout::TimeoutWriter;

use crate::agent::status::refusals::{Reason, Refusals};
use crate::config::host_address::bind_error;
use crate::config::settings::Settings;
use crate::listener::clients::{Client, Clients};
use crate::listener::source::Source;
use crate::listener::{descriptors, socket};

/// The connection limit per listener: 1,000 blocking queries, plus headroom for other clients.
pub(crate) const MAX_CONNECTIONS: usize = 1280;

/// The timeout for receiving a request. It applies separately to the headers and the body.
pub(super) const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);

/// How long a response write may stall. There is no matching read timeout, because a client that
/// streams events sends nothing.
const WRITE_TIMEOUT: Duration = Duration::from_secs(5);

/// The maximum size of the request headers in bytes. hyper does not allow a lower limit.
const MAX_HEADER_BYTES: usize = 8192;

/// The two ends of a connection.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Connection {
    pub(crate) source: Source,
    /// The address that the client connected to, or `None` on the Unix socket.
    local_ip: Option<IpAddr>,
}

impl Connection {
    /// Returns whether both ends have loopback addresses. Checking the source is not enough,
    /// because a service mesh proxy forwards remote clients from 127.0.0.6 to the pod's address.
    pub(super) fn is_loopback(self) -> bool {
        match (self.source, self.local_ip) {
            (Source::Ip(source), Some(local)) => source.is_loopback() && local.is_loopback(),
            _ => false,
        }
    }
}

/// A stream that can report the local IP address that the client connected to.
pub(crate) trait LocalIp {
    fn local_ip(&self) -> Option<IpAddr>;
}

impl LocalIp for TcpStream {
    fn local_ip(&self) -> Option<IpAddr> {
        Some(self.local_addr().ok()?.ip().to_canonical())
    }
}

impl LocalIp for UnixStream {
    fn local_ip(&self) -> Option<IpAddr> {
        None
    }
}

/// The HTTP server for one listener.
#[derive(Clone)]
pub(crate) struct Server {
    router: Router,
    clients: Clients,
    refusals: Arc<Refusals>,
}

impl Server {
    /// Creates a server. `name` is used to label its worker thread and metrics.
    ///
    /// # Errors
    ///
    /// Fails if the worker thread cannot be spawned.
    pub(crate) fn new(
        name: &'static str,
        router: Router,
        refusals: Arc<Refusals>,
    ) -> io::Result<Self> {
        Ok(Self { router, clients: Clients::new(name, MAX_CONNECTIONS)?, refusals })
    }

    /// Serves clients until `stop` is true or its sender is dropped.
    pub(crate) async fn serve<L>(self, listener: L, mut stop: watch::Receiver<bool>)
    where
        L: Listener<Addr: Into<Source>, Io: LocalIp>,
    {
        let stopped = async move { _ = stop.wait_for(|&stop| stop).await };
        let serve = |stream: L::Io, client: Client| {
            let local_ip = stream.local_ip();
            let source = client.source();
            let served = serve_connection(stream, client, local_ip, self.router.clone());
            let refusals = Arc::clone(&self.refusals);
            async move {
                if let Err(error) = served.await {
                    report_failure(&error, source, &refusals);
                }
            }
        };
        self.clients.accept(listener, stopped, serve).await;
    }
}

/// Serves a single request on `stream`. Handlers can access the [`Client`] and [`Connection`] as
/// request extensions.
pub(crate) async fn serve_connection<S>(
    stream: S,
    client: Client,
    local_ip: Option<IpAddr>,
    router: Router,
) -> hyper::Result<()>
where
    S: AsyncRead + AsyncWrite + Send + 'static,
{
    let mut stream = TimeoutWriter::new(stream);
    stream.set_timeout(Some(WRITE_TIMEOUT));
    let router = TowerToHyperService::new(router);
    let connection = Connection { source: client.source(), local_ip };
    let service = service_fn(move |mut request| {
        request.extensions_mut().insert(connection);
        request.extensions_mut().insert(client.clone());
        router.call(request)
    });
    hyper::server::conn::http1::Builder::new()
        .timer(TokioTimer::new())
        .header_read_timeout(REQUEST_TIMEOUT)
        .max_buf_size(MAX_HEADER_BYTES)
        .keep_alive(false)
        .serve_connection(TokioIo::new(Box::pin(stream)), service)
        .with_upgrades()
        .await
}

/// Takes over the Unix socket of a request that was answered with status 101. The listener's
/// timeouts and evictions no longer apply to it.
pub(super) async fn upgraded_socket(
    upgrade: OnUpgrade,
) -> io::Result<std::os::unix::net::UnixStream> {
    let upgraded = upgrade.await.map_err(io::Error::other)?;
    let Ok(parts) = upgraded.downcast::<TokioIo<Pin<Box<TimeoutWriter<UnixStream>>>>>() else {
        return Err(io::Error::other("the connection is not a Unix socket"));
    };
    if !parts.read_buf.is_empty() {
        return Err(io::Error::other("the client has sent data before the response"));
    }
    let socket = parts.io.inner().get_ref();
    Ok(socket.as_fd().try_clone_to_owned()?.into())
}

fn report_failure(error: &hyper::Error, source: Source, refusals: &Refusals) {
    if error.is_parse() {
        let why = format!("it is not plain HTTP/1, or its headers are invalid ({error})");
        refusals.add(Reason::Invalid, source, "a request", &why);
    } else {
        tracing::debug!(%error, "an API connection failed");
    }
}

/// The `--http` listener and the runtime that drives it.
pub(crate) struct Http {
    pub(crate) listener: TcpListener,
    pub(crate) runtime: Handle,
}

/// Binds the `--http` address. Returns `None` if it is not set.
pub(crate) fn bind_http(settings: &Settings) -> anyhow::Result<Option<Http>> {
    let Some(addr) = settings.args.http else { return Ok(None) };
    let runtime = socket::spawn_runtime("http").context("cannot start a thread")?;
    let _runtime = runtime.enter();
    let mut bound = socket::bind(addr);
    if addr.ip() == Ipv6Addr::UNSPECIFIED && bound.as_ref().is_err_and(lacks_ipv6) {
        // The host has no IPv6, so fall back to the IPv4 wildcard address.
        bound = socket::bind((Ipv4Addr::UNSPECIFIED, addr.port()).into());
    }
    let origin = settings.sources.origin("http");
    let listener = bound.map_err(|error| bind_error(addr, &origin, &error))?;
    let connections = descriptors::scale_to_limit(MAX_CONNECTIONS);
    if connections < MAX_CONNECTIONS {
        let wanted = descriptors::TARGET_LIMIT;
        tracing::warn!(
            "the HTTP API is limited to {connections} connections: raise the open file limit (ulimit -n) to {wanted}"
        );
    }
    Ok(Some(Http { listener, runtime: runtime.clone() }))
}

fn lacks_ipv6(error: &std::io::Error) -> bool {
    let errno = rustix::io::Errno::from_io_error(error);
    matches!(errno, Some(rustix::io::Errno::AFNOSUPPORT | rustix::io::Errno::ADDRNOTAVAIL))
}
