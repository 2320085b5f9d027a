//! Runs the node on a dedicated thread, so that a busy application does not delay its probes.

use std::io;
use std::sync::{Arc, Mutex, PoisonError, mpsc};
use std::thread::ThreadId;
use std::time::Duration;

use tokio::runtime::Handle;
use tokio::sync::oneshot;
use tracing::subscriber::NoSubscriber;

use super::BoxFuture;
use super::executor::Executor;

/// The maximum time to wait for the thread when a [`NodeThread`] is dropped. A node normally stops
/// within a millisecond.
const JOIN_TIMEOUT: Duration = Duration::from_secs(1);

/// A handle to a node's thread. Dropping it blocks until the node has closed its sockets, so tell
/// the node to stop first.
#[derive(Debug)]
pub struct NodeThread {
    id: ThreadId,
    /// Keeps two descriptors of the runtime open, even after the thread has ended.
    runtime: Handle,
    /// A channel that disconnects once the thread has closed its sockets.
    ended: Mutex<mpsc::Receiver<()>>,
}

impl NodeThread {
    /// Runs `node` on a new thread with its own tokio runtime.
    ///
    /// Drops `on_end` once the runtime has shut down and all sockets are closed. If the runtime
    /// cannot be created, drops both arguments.
    pub(crate) fn spawn(node: BoxFuture<'static, ()>, on_end: Box<dyn Send>) -> io::Result<Self> {
        let (running, ended) = mpsc::channel();
        let (id, runtime) = spawn_runtime("chisme", node, Box::new((on_end, running)))?;
        Ok(Self { id, runtime, ended: Mutex::new(ended) })
    }

    pub(crate) fn executor(&self) -> Executor {
        Executor::NodeThread(self.runtime.clone())
    }
}

/// Runs `task` on a new thread with its own tokio runtime. Drops `on_end` once the runtime has shut
/// down.
pub(crate) fn spawn_runtime(
    name: &str,
    task: BoxFuture<'static, ()>,
    on_end: Box<dyn Send>,
) -> io::Result<(ThreadId, Handle)> {
    let log = tracing::dispatcher::get_default(Clone::clone);
    let (report, built) = mpsc::channel();
    let thread = std::thread::Builder::new().name(name.to_owned()).spawn(move || {
        // Declared first so that it is dropped last, even on panic.
        let _on_end = on_end;
        // Inherit the caller's subscriber, which may be thread-local in a test. If the caller has
        // none, leave this thread's default unset so that a global subscriber installed later still
        // takes effect.
        let _subscriber = if log.is::<NoSubscriber>() {
            None
        } else {
            Some(tracing::dispatcher::set_default(&log))
        };
        match tokio::runtime::Builder::new_current_thread().enable_all().build() {
            Ok(runtime) => {
                _ = report.send(Ok(runtime.handle().clone()));
                runtime.block_on(task);
            }
            Err(error) => _ = report.send(Err(error)),
        }
    })?;
    // The runtime is built on its own thread, because an async caller must not drop one.
    let runtime = built.recv().map_err(|_| io::Error::other("cannot create a tokio runtime"))??;
    Ok((thread.thread().id(), runtime))
}

impl Drop for NodeThread {
    fn drop(&mut self) {
        if std::thread::current().id() != self.id {
            _ = self
                .ended
                .lock()
                .unwrap_or_else(PoisonError::into_inner)
                .recv_timeout(JOIN_TIMEOUT);
        }
    }
}

/// Runs blocking work on a new thread, or inline if no thread can be spawned.
pub async fn in_background<W, T>(work: W) -> T
where
    W: FnOnce() -> T + Send + 'static,
    T: Send + 'static,
{
    let (sender, result) = oneshot::channel();
    let shared = Arc::new(Mutex::new(Some(work)));
    let theirs = Arc::clone(&shared);
    let spawned = std::thread::Builder::new().spawn(move || {
        if let Some(work) = take(&theirs) {
            // Ignore the error: the caller may have dropped its future.
            _ = sender.send(work());
        }
    });
    if spawned.is_err()
        && let Some(work) = take(&shared)
    {
        return work();
    }
    result.await.expect("the work does not panic")
}

fn take<W>(shared: &Mutex<Option<W>>) -> Option<W> {
    shared.lock().unwrap_or_else(PoisonError::into_inner).take()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn work_runs_on_another_thread() {
        let here = std::thread::current().id();
        let there = in_background(|| std::thread::current().id()).await;
        assert_ne!(here, there);
    }
}
