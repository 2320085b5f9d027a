//! Threads: the node has one of its own, so that nothing in a service can hold it up.

use std::io;
use std::sync::{Arc, Mutex, PoisonError};

use tokio::sync::oneshot;
use tracing::subscriber::NoSubscriber;

/// Starts a thread with a tokio runtime that only `work` uses. Calls `end` with its result when the runtime is gone, and
/// with it all sockets. If there can be no runtime, drops both.
pub(crate) fn run<W, T>(
    work: impl FnOnce() -> W + Send + 'static,
    end: impl FnOnce(T) + Send + 'static,
) -> io::Result<()>
where
    W: Future<Output = T>,
{
    let log = tracing::dispatcher::get_default(Clone::clone);
    let thread = std::thread::Builder::new().name("chisme".to_owned());
    thread.spawn(move || {
        // A test may have a subscriber for its thread only. Without one, a service may set that of the process later.
        let _subscriber = if log.is::<NoSubscriber>() {
            None
        } else {
            Some(tracing::dispatcher::set_default(&log))
        };
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
        let Ok(runtime) = runtime else { return };
        let result = runtime.block_on(async { work().await });
        drop(runtime);
        end(result);
    })?;
    Ok(())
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
