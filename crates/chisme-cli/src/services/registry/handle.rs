//! The handle through which the rest of the agent changes and reads the desired state.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use chisme::Cluster;
use tokio::sync::{mpsc, oneshot, watch};

use super::files::StateFiles;
use super::locations::Locations;
use super::ports::Ports;
use super::probes::Probes;
use super::store::{SaveError, Store};
pub(crate) use super::task::RegistryError;
use super::task::{Request, Task};
use crate::services::checks::tcp::Dialer;
use crate::services::clock::RunClock;
use crate::services::desired::change::Change;
use crate::services::desired::state::{Departure, DesiredState};
use crate::services::desired::step::Revision;

/// The capacity of the request channel. Request handlers wait when the channel is full.
const MAX_QUEUED_REQUESTS: usize = 64;

const TASK_RUNS: &str = "the task outlives its handles";

/// A cloneable handle to the local node's tags, services and health checks.
#[derive(Clone)]
pub(crate) struct Registry {
    requests: mpsc::Sender<Request>,
    state: watch::Receiver<Arc<DesiredState>>,
    store: Store,
}

impl Registry {
    /// Spawns a task on the current runtime to manage `state`, and a thread to save the state to
    /// `files`. The node must already have been started with `state.record()`. A server
    /// fails its `port` check after it has been silent for `max_freeze`, and a program that has
    /// crashed stays listed for `down_retention`.
    ///
    /// # Errors
    /// Fails if the thread cannot be spawned.
    pub(crate) fn start(
        cluster: Cluster,
        mut state: DesiredState,
        files: StateFiles,
        dialer: Dialer,
        max_freeze: Duration,
        down_retention: Duration,
    ) -> io::Result<Self> {
        state.start(down_retention);
        let state = Arc::new(state);
        let store = Store::start(files, Arc::clone(&state))?;
        let (sender, requests) = mpsc::channel(MAX_QUEUED_REQUESTS);
        let task = Task {
            locations: Locations::new(cluster.clone(), dialer.clone()),
            ports: Ports::new(),
            probes: Probes::new(cluster.clone(), dialer, max_freeze),
            cluster,
            state: watch::Sender::new(state),
            requests,
            store: store.clone(),
            clock: RunClock::start(),
        };
        let registry = Self { requests: sender, state: task.state.subscribe(), store };
        tokio::spawn(task.run());
        Ok(registry)
    }

    /// Returns the current state.
    pub(crate) fn state(&self) -> Arc<DesiredState> {
        Arc::clone(&self.state.borrow())
    }

    /// Returns a receiver that is notified of each later state.
    pub(crate) fn subscribe(&self) -> watch::Receiver<Arc<DesiredState>> {
        let mut states = self.state.clone();
        states.mark_unchanged();
        states
    }

    /// Applies a change and waits until it has been saved to the state file.
    ///
    /// If the future is dropped, the change is either applied completely or not at all.
    pub(crate) async fn apply(&self, change: Change) -> Result<(), RegistryError> {
        let is_removal = matches!(change, Change::Deregister { .. } | Change::RemoveCheck(_));
        match self.submit(change).await {
            Ok(revision) => Ok(self.store.saved(revision).await?),
            // A client retrying a removal treats "not found" as success, so make sure that the
            // earlier removal is saved before replying.
            Err(RegistryError::Refused(refusal)) if is_removal && refusal.is_not_found() => {
                self.store.saved(self.state().revision()).await?;
                Err(refusal.into())
            }
            Err(error) => Err(error),
        }
    }

    /// Like [`apply`](Self::apply), but does not wait for the change to be saved.
    pub(crate) async fn submit(&self, change: Change) -> Result<Revision, RegistryError> {
        let (answer, result) = oneshot::channel();
        self.requests.send(Request::Apply(Box::new(change), answer)).await.expect(TASK_RUNS);
        result.await.expect(TASK_RUNS)
    }

    /// Saves the current state, and waits until it is on disk.
    pub(crate) async fn flush(&self) -> Result<(), SaveError> {
        self.store.flush().await
    }

    /// Refuses all further changes. Probes keep running.
    pub(crate) async fn leave(&self, departure: Departure) {
        let (answer, done) = oneshot::channel();
        self.requests.send(Request::Leave(departure, answer)).await.expect(TASK_RUNS);
        done.await.expect(TASK_RUNS);
    }

    /// Refuses all further changes and saves the state for the next start.
    pub(crate) async fn close(&self) {
        self.leave(Departure::MayReturn).await;
        if let Err(error) = self.store.close().await {
            tracing::error!("the latest changes to tags and services are lost: {error}");
        }
    }

    /// Stops saving, and removes the data directory if the agent has chosen it. Otherwise each name
    /// that was ever used would leave a folder in the user's home.
    pub(crate) async fn remove_default_data_dir(&self) {
        let Some(dir) = self.store.default_data_dir() else { return };
        _ = self.store.close().await;
        if let Err(error) = tokio::fs::remove_dir_all(&dir).await
            && error.kind() != io::ErrorKind::NotFound
        {
            tracing::warn!("cannot remove {}: {error}", dir.display());
        }
    }

    /// Sets [`StateFiles::in_runtime_dir`], and rewrites any file that is missing.
    pub(crate) fn keep_saved_at(&self, path: PathBuf) {
        self.store.keep_at(path);
    }

    /// Describes any lost checks, and any failure to save the state, for the operator.
    pub(crate) fn problems(&self) -> Vec<String> {
        let mut problems = self.state().lost_checks();
        problems.extend(self.store.problem());
        problems
    }
}
