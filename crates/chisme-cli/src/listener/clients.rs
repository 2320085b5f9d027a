//! Accepts connections. Under overload, refuses the addresses that have the most connections.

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

/// How long in-flight responses may take to finish at shutdown.
const STOP_TIMEOUT: Duration = Duration::from_millis(500);

/// A cloneable handle to a listener's connection table and worker thread.
#[derive(Clone)]
pub(crate) struct Clients {
    connections: Arc<Mutex<Connections>>,
    worker: Worker,
}

/// A handle to one client connection. Dropping the last clone frees the connection's slot.
#[derive(Clone)]
pub(crate) struct Client(Arc<Slot>);

struct Slot {
    clients: Clients,
    source: Source,
    id: Id,
    turn: Turn,
}

impl Clients {
    /// Starts the worker thread of a listener. `name` is used to label the thread and the metrics.
    ///
    /// # Errors
    ///
    /// Fails if the thread cannot be spawned.
    pub(crate) fn new(name: &'static str, max_connections: usize) -> io::Result<Self> {
        let connections = Connections::new(name, descriptors::scale_to_limit(max_connections));
        Ok(Self { connections: Arc::new(Mutex::new(connections)), worker: Worker::start(name)? })
    }

    /// Calls `serve` for each connection, until `stop` completes. A panic in `serve` closes only
    /// that connection.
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
                        Err(_) = evicted => {}
                        _ = panics::isolate_async(served) => {}
                    }
                });
            }
            // Yield so that evicted connections free their descriptors before the next accept.
            tokio::task::yield_now().await;
        }
        // Use a timeout because event streams never finish on their own.
        _ = tokio::time::timeout(STOP_TIMEOUT, tasks.join_all()).await;
    }

    /// Accepts a batch of the connections queued behind `first` and returns the ones to serve.
    ///
    /// A full batch indicates overload, so connections from addresses that already have their fair
    /// share are refused. If every queued connection were served, a health probe arriving behind
    /// 8,000 reconnecting clients would wait for over a second.
    fn burst<L>(&self, first: (L::Io, L::Addr), listener: &mut L) -> Vec<(L::Io, Source)>
    where
        L: Listener<Addr: Into<Source>>,
    {
        let max_burst = self.connections.lock().max_burst();
        let mut burst = vec![(first.0, first.1.into())];
        while burst.len() < max_burst {
            // Without `unconstrained`, tokio's cooperative scheduling budget would end the burst
            // after 128 connections.
            let Some((stream, addr)) = unconstrained(listener.accept()).now_or_never() else {
                return burst;
            };
            burst.push((stream, addr.into()));
        }
        let connections = self.connections.lock();
        burst.retain(|(_, source)| !connections.refuses(*source));
        burst
    }

    /// Registers a connection. The returned receiver fails if the connection is evicted.
    pub(crate) fn admit(&self, source: Source) -> (Client, oneshot::Receiver<()>) {
        let (evict, evicted) = oneshot::channel();
        let (id, turn) = self.connections.lock().add(source, evict);
        (Client(Arc::new(Slot { clients: self.clone(), source, id, turn })), evicted)
    }
}

impl Client {
    /// Returns the client's address.
    pub(crate) fn source(&self) -> Source {
        self.0.source
    }

    /// Waits until it is the turn of this client's address, then runs `work` on the worker thread.
    pub(crate) async fn run<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, Panicked> {
        self.0.clients.worker.run(&self.0.turn, work).await
    }

    /// Runs a future on the worker thread. Client addresses take turns on that thread, and each
    /// poll counts as one turn, so an idle future does not hold up other requests.
    pub(crate) async fn drive<T: Send + 'static>(
        &self,
        work: impl Future<Output = T> + Send + 'static,
    ) -> Result<T, Panicked> {
        self.0.clients.worker.drive(&self.0.turn, work).await
    }

    /// Awaits the response to a blocking query. Returns `None` if the listener needs the query's
    /// place first. The connection then stays open only to say so.
    pub(crate) async fn unless_refused<T>(&self, response: impl Future<Output = T>) -> Option<T> {
        let connections = &self.0.clients.connections;
        let (refuse, refused) = oneshot::channel();
        connections.lock().begin_blocking(self.0.id, refuse);
        let response = tokio::select! {
            biased;
            _ = refused => None,
            response = response => Some(response),
        };
        connections.lock().end_blocking(self.0.id);
        response
    }

    /// Records how much memory this client's response holds. May evict connections, including this
    /// one.
    pub(crate) fn set_memory(&self, bytes: usize) {
        self.0.clients.connections.lock().set_memory(self.0.id, bytes);
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        self.clients.connections.lock().remove(self.id);
    }
}
