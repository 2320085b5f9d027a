//! Runs the timers and lookups of a handle's methods on the node's side, so that the caller needs
//! no tokio runtime, and may call while its own runtime is stalled.

use std::time::Duration;

use tokio::runtime::Handle;
use tokio::task::JoinSet;
use tracing::Instrument;

/// The runtime on which a node runs.
#[derive(Clone, Debug)]
pub(crate) enum Executor {
    /// The runtime of the node's own thread.
    NodeThread(Handle),
    /// The caller's runtime, because a simulated node has no thread.
    Caller,
}

impl Executor {
    /// Runs `task`. Returns `None` if the node has stopped. Dropping the future cancels the task.
    pub(crate) async fn run<T: Send + 'static>(
        &self,
        task: impl Future<Output = T> + Send + 'static,
    ) -> Option<T> {
        let Self::NodeThread(runtime) = self else { return Some(task.await) };
        let mut tasks = JoinSet::new();
        tasks.spawn_on(task.in_current_span(), runtime);
        match tasks.join_next().await? {
            Ok(result) => Some(result),
            Err(error) if error.is_panic() => std::panic::resume_unwind(error.into_panic()),
            Err(_) => None,
        }
    }

    /// Runs `task` in the background, until the result is dropped or the node has stopped.
    pub(crate) fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) -> JoinSet<()> {
        let mut tasks = JoinSet::new();
        match self {
            Self::NodeThread(runtime) => tasks.spawn_on(task, runtime),
            Self::Caller => tasks.spawn(task),
        };
        tasks
    }

    /// Waits for `time`, or until the node has stopped.
    pub(crate) async fn sleep(&self, time: Duration) {
        // The timer must be created inside the task, where a runtime exists.
        self.run(async move { tokio::time::sleep(time).await }).await;
    }

    /// Waits for `wait`. Returns `None` after `time`, or if the node has stopped.
    pub(crate) async fn timeout<T>(
        &self,
        time: Duration,
        wait: impl Future<Output = T>,
    ) -> Option<T> {
        tokio::select! {
            biased;
            result = wait => Some(result),
            () = self.sleep(time) => None,
        }
    }
}
