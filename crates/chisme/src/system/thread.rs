//! Runs the node on a dedicated thread, so that application code cannot stall it.

use std::io;
use std::sync::{Arc, Mutex, PoisonError, mpsc};
use std::thread::ThreadId;
use std::time::Duration;

use tokio::sync::oneshot;
use tracing::subscriber::NoSubscriber;

use super::BoxFuture;

/// How long dropping a [`NodeThread`] blocks at most. A node normally ends within a millisecond.
const JOIN_TIMEOUT: Duration = Duration::from_secs(1);

/// The thread of a node. Dropping it blocks until the node, which must have been told to stop, has closed its sockets.
#[derive(Debug)]
pub(crate) struct NodeThread {
    id: ThreadId,
    /// Disconnects when the thread has closed its sockets.
    ended: Mutex<mpsc::Receiver<()>>,
}

impl NodeThread {
    /// Starts a thread with a tokio runtime that only `node` uses. Drops `on_end` when the runtime is gone, and with it
    /// all sockets. If there can be no runtime, drops both.
    pub(crate) fn spawn(node: BoxFuture<'static, ()>, on_end: Box<dyn Send>) -> io::Result<Self> {
        let (running, ended) = mpsc::channel();
        let id = spawn_runtime("chisme", node, Box::new((on_end, running)))?;
        Ok(Self { id, ended: Mutex::new(ended) })
    }
}

/// Starts a thread with a tokio runtime that runs `task`. Drops `on_end` when the runtime is gone.
pub(crate) fn spawn_runtime(
    name: &str,
    task: BoxFuture<'static, ()>,
    on_end: Box<dyn Send>,
) -> io::Result<ThreadId> {
    let log = tracing::dispatcher::get_default(Clone::clone);
    let thread = std::thread::Builder::new().name(name.to_owned()).spawn(move || {
        // This is dropped last, also in a panic.
        let _on_end = on_end;
        // A test may have a subscriber for its thread only. Without one, a service may set that of
        // the process later.
        let _subscriber = if log.is::<NoSubscriber>() {
            None
        } else {
            Some(tracing::dispatcher::set_default(&log))
        };
        if let Ok(runtime) = tokio::runtime::Builder::new_current_thread().enable_all().build() {
            runtime.block_on(task);
        }
    })?;
    Ok(thread.thread().id())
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

/// Runs work that takes a while on a new thread. If the system has no thread left, runs it here.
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
            // The caller may have dropped its future.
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
