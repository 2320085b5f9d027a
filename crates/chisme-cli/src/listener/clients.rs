//! Accepts connections, and under overload refuses the addresses that have the most connections.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use axum::serve::Listener;
use futures_util::FutureExt;
use parking_lot::Mutex;
use tokio::sync::oneshot;
use tokio::task::{JoinSet, unconstrained};

use super::connections::{Connections, Id};
use super::descriptors;
use super::source::Source;
use super::worker::{Turn, Worker};
use crate::process::panics::{self, Panicked};

/// How long unfinished responses may take after the agent has stopped.
const STOP_TIMEOUT: Duration = Duration::from_millis(500);

/// The clients of one listener. Clones share them.
#[derive(Clone)]
pub(crate) struct Clients {
    connections: Arc<Mutex<Connections>>,
    worker: Worker,
}

/// The client at the other end of one connection. Its slot is free when the last clone is dropped.
#[derive(Clone)]
pub(crate) struct Client(Arc<Slot>);

struct Slot {
    clients: Clients,
    source: Source,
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
        (Client(Arc::new(Slot { clients: self.clone(), source, id, turn })), evicted)
    }
}

impl Client {
    /// Returns where the connection comes from.
    pub(crate) fn source(&self) -> Source {
        self.0.source
    }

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

impl Drop for Slot {
    fn drop(&mut self) {
        self.clients.connections.lock().remove(self.id);
    }
}
