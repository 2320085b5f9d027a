//! Shares a listener fairly between client addresses. The HTTP API, the control socket and DNS over TCP all use this.
//!
//! | resource | rule | module |
//! |---|---|---|
//! | connections, and memory for responses | at the limit, the address that uses most loses a connection | `connections` |
//! | the queue of new connections | if it is long, addresses that have their share are refused | this one |
//! | processor time | expensive work runs on a worker thread, and addresses take turns | `worker` |
//! | file descriptors | connections leave some to the rest of the agent | `descriptors` |
//!
//! `--http` and `--dns` also have a thread each for their sockets ([`spawn_runtime`]). So their clients run no code on the
//! thread of health checks and leases.

mod connections;
pub(crate) mod descriptors;
mod worker;

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use axum::serve::Listener;
use futures_util::FutureExt;
use parking_lot::Mutex;
use tokio::net::{TcpListener, TcpSocket};
use tokio::runtime::Handle;
use tokio::sync::oneshot;
use tokio::task::{JoinSet, unconstrained};

use self::connections::{Connections, Id};
use self::worker::{Turn, Worker};
use crate::process::panics::{self, Panicked};

/// How long unfinished responses may take after the agent has stopped.
const STOP_TIMEOUT: Duration = Duration::from_millis(500);

/// The number of connections that the kernel keeps until they are accepted.
const BACKLOG: u32 = 4096;

/// How many unsent bytes the kernel takes for a connection. Its default is megabytes, even if the client reads nothing.
#[cfg(target_os = "linux")]
const MAX_UNSENT_BYTES: u32 = 16 * 1024;

/// Where a connection comes from. Limits are shared between sources.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Source {
    /// The Unix socket, whose clients all belong to one user.
    Local,
    Ip(IpAddr),
}

impl From<SocketAddr> for Source {
    fn from(addr: SocketAddr) -> Self {
        Self::Ip(addr.ip().to_canonical())
    }
}

impl From<tokio::net::unix::SocketAddr> for Source {
    fn from(_: tokio::net::unix::SocketAddr) -> Self {
        Self::Local
    }
}

/// The clients of one listener. Clones share them.
#[derive(Clone)]
pub(crate) struct Clients {
    connections: Arc<Mutex<Connections>>,
    worker: Worker,
}

/// The client at the other end of one connection. Its place is free when the last clone is dropped.
#[derive(Clone)]
pub(crate) struct Client(Arc<Place>);

struct Place {
    clients: Clients,
    id: Id,
    turn: Turn,
}

impl Clients {
    /// Starts the worker thread of a listener. `name` labels the thread and the metrics.
    ///
    /// # Errors
    /// If the system cannot start a thread.
    pub(crate) fn new(name: &'static str, max_connections: usize) -> io::Result<Self> {
        let connections = Connections::new(name, descriptors::affordable(max_connections));
        Ok(Self { connections: Arc::new(Mutex::new(connections)), worker: Worker::start(name)? })
    }

    /// Calls `serve` for each connection, until `stop` completes. A panic in `serve` closes only that connection.
    pub(crate) async fn accept<L, F>(
        &self,
        mut listener: L,
        stop: impl Future<Output = ()>,
        serve: impl Fn(L::Io, Client) -> F,
    ) where
        L: Listener<Addr: Into<Source>>,
        F: Future<Output = ()> + Send + 'static,
    {
        let mut tasks = JoinSet::new();
        tokio::pin!(stop);
        loop {
            let first = tokio::select! {
                biased;
                () = &mut stop => break,
                Some(_) = tasks.join_next() => continue,
                accepted = listener.accept() => accepted,
            };
            for (stream, source) in self.burst(first, &mut listener) {
                let (client, evicted) = self.admit(source);
                let served = Box::pin(serve(stream, client));
                tasks.spawn(async move {
                    tokio::select! {
                        biased;
                        _ = evicted => {}
                        _ = panics::isolate_async(served) => {}
                    }
                });
            }
            // Evicted connections free their descriptors before the next ones are accepted.
            tokio::task::yield_now().await;
        }
        // Connections that follow events do not end by themselves.
        _ = tokio::time::timeout(STOP_TIMEOUT, tasks.join_all()).await;
    }

    /// Accepts the connections that wait behind `first`, and returns those to serve.
    ///
    /// The kernel's queue knows no fairness. If it is longer than a burst, serving everybody would keep probes waiting for
    /// over a second (8,000 clients that reconnect). So addresses that have their share already are refused, which is cheap.
    fn burst<L>(&self, first: (L::Io, L::Addr), listener: &mut L) -> Vec<(L::Io, Source)>
    where
        L: Listener<Addr: Into<Source>>,
    {
        let max_burst = self.connections.lock().max_burst();
        let mut burst = vec![(first.0, first.1.into())];
        while burst.len() < max_burst {
            // Without `unconstrained`, tokio would end the burst after 128 connections.
            let Some((stream, addr)) = unconstrained(listener.accept()).now_or_never() else {
                return burst;
            };
            burst.push((stream, addr.into()));
        }
        let connections = self.connections.lock();
        burst.retain(|(_, source)| !connections.refuses(*source));
        burst
    }

    /// Adds a connection. The receiver completes if the connection has to make room for others.
    pub(crate) fn admit(&self, source: Source) -> (Client, oneshot::Receiver<()>) {
        let (evict, evicted) = oneshot::channel();
        let (id, turn) = self.connections.lock().add(source, evict);
        (Client(Arc::new(Place { clients: self.clone(), id, turn })), evicted)
    }
}

impl Client {
    /// Runs `work` on the worker thread, when it is the turn of this client's address.
    pub(crate) async fn run<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, Panicked> {
        self.0.clients.worker.run(&self.0.turn, work).await
    }

    /// Runs a future on the worker thread. Each poll takes one turn, and a future that waits takes none.
    pub(crate) async fn drive<T: Send + 'static>(
        &self,
        work: impl Future<Output = T> + Send + 'static,
    ) -> Result<T, Panicked> {
        self.0.clients.worker.drive(&self.0.turn, work).await
    }

    /// Records how much memory the response to this client holds now. This may evict connections, also this one.
    pub(crate) fn set_memory(&self, bytes: usize) {
        self.0.clients.connections.lock().set_memory(self.0.id, bytes);
    }
}

impl Drop for Place {
    fn drop(&mut self) {
        self.clients.connections.lock().remove(self.id);
    }
}

/// Starts a thread with a tokio runtime of its own, which runs until the process ends.
///
/// # Errors
/// If the system has no thread or file descriptor left.
pub(crate) fn spawn_runtime(name: &str) -> io::Result<Handle> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let handle = runtime.handle().clone();
    let thread = std::thread::Builder::new().name(name.to_owned());
    thread.spawn(move || runtime.block_on(std::future::pending::<()>()))?;
    Ok(handle)
}

/// Opens a TCP listener on the current runtime.
pub(crate) fn bind(addr: SocketAddr) -> io::Result<TcpListener> {
    let socket = if addr.is_ipv4() { TcpSocket::new_v4()? } else { TcpSocket::new_v6()? };
    socket.set_reuseaddr(true)?;
    socket.set_nodelay(true)?;
    // Some sandboxes lack this option. Then the kernel only buffers more.
    #[cfg(target_os = "linux")]
    let _ = socket2::SockRef::from(&socket).set_tcp_notsent_lowat(MAX_UNSENT_BYTES);
    socket.bind(addr)?;
    socket.listen(BACKLOG)
}
