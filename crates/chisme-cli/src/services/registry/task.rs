//! The task that owns the desired state. After each change it publishes the record, logs new
//! statuses, starts and stops probes, and hands the state to the store. It never waits for the
//! disk.

use std::sync::Arc;

use chisme::internal::ClusterExt;
use chisme::{Cluster, Stopped};
use chisme_terminal::escape_controls;
use tokio::sync::{mpsc, oneshot, watch};

use super::locations::Locations;
use super::ports::Ports;
use super::probes::Probes;
use super::store::{SaveError, Store};
use crate::process::panics::{self, Panicked};
use crate::services::clock::RunClock;
use crate::services::desired::change::{Change, Refusal};
use crate::services::desired::state::{Applied, Departure, DesiredState};
use crate::services::desired::step::{Revision, RunTime};
use crate::services::desired::transitions::Transition;

/// An error from applying or saving a change.
#[derive(Debug, thiserror::Error)]
pub(crate) enum RegistryError {
    /// The change was refused, and the state is unchanged.
    #[error(transparent)]
    Refused(#[from] Refusal),
    /// Applying the change panicked, and the state is unchanged.
    #[error(transparent)]
    Panicked(#[from] Panicked),
    #[error(
        "the change has taken effect, but may not survive a restart or reboot yet: {0}; the agent keeps trying to save it"
    )]
    NotSaved(#[from] SaveError),
}

pub(super) enum Request {
    /// Applies a change and replies with the revision that must be saved to make it durable.
    Apply(Box<Change>, oneshot::Sender<Result<Revision, RegistryError>>),
    Leave(Departure, oneshot::Sender<()>),
}

pub(super) struct Task {
    pub(super) cluster: Cluster,
    /// Publishes the current state to the `Registry` handles.
    pub(super) state: watch::Sender<Arc<DesiredState>>,
    pub(super) requests: mpsc::Receiver<Request>,
    pub(super) probes: Probes,
    pub(super) ports: Ports,
    pub(super) locations: Locations,
    pub(super) store: Store,
    pub(super) clock: RunClock,
}

impl Task {
    /// Runs until the last handle is dropped.
    pub(super) async fn run(mut self) {
        let state = self.current();
        log(state.transitions(&DesiredState::default(), self.clock.now()));
        self.probes.run(state.probes());
        self.locations.follow(|| state.record());
        drop(state);
        loop {
            let state = self.current();
            let deadline = state.next_deadline();
            tokio::select! {
                request = self.requests.recv() => match request {
                    Some(request) => self.handle(request).await,
                    None => return,
                },
                reports = self.probes.reports() => {
                    self.update(|state, now| {
                        for (probe, finding) in reports {
                            state.report(probe, finding, now);
                        }
                    }).await;
                }
                () = self.ports.wait(&state) => self.follow_ports().await,
                () = self.locations.changed() => {
                    // Ignore the error, which only occurs if the node has stopped.
                    _ = self.replace_record(&self.current()).await;
                }
                () = self.clock.step_towards(deadline) => self.update(DesiredState::expire).await,
            }
        }
    }

    fn current(&self) -> Arc<DesiredState> {
        Arc::clone(&self.state.borrow())
    }

    async fn handle(&mut self, request: Request) {
        // Ignore send errors: a change still takes effect if its client has disconnected.
        match request {
            Request::Apply(change, answer) => _ = answer.send(self.apply(*change).await),
            Request::Leave(departure, answer) => {
                log(self.current().withdrawals());
                self.update(|state, _| state.leave(departure)).await;
                _ = answer.send(());
            }
        }
    }

    async fn follow_ports(&mut self) {
        let changes = self.ports.changes(&self.current(), self.cluster.snapshot().local());
        if changes.is_empty() {
            return;
        }
        self.update(|state, now| {
            for (id, port) in changes {
                state.report_port(&id, port, now);
            }
        })
        .await;
    }

    async fn apply(&mut self, change: Change) -> Result<Revision, RegistryError> {
        let current = self.current();
        let now = self.clock.now();
        let Applied { state, revision } = panics::isolate(|| current.apply(change, now))??;
        self.publish(&state).await?;
        self.commit(state);
        Ok(revision)
    }

    /// Applies a state update that cannot be refused, such as a probe result or a timeout.
    async fn update(&mut self, input: impl FnOnce(&mut DesiredState, RunTime)) {
        let mut state = DesiredState::clone(&self.current());
        input(&mut state, self.clock.now());
        // Commit even if the node has stopped, so that the state is saved for the next start.
        if let Err(Refusal::Record(error)) = self.publish(&state).await {
            tracing::error!("cannot publish the status of the services: {error}");
        }
        self.commit(state);
    }

    async fn publish(&self, state: &DesiredState) -> Result<(), Refusal> {
        if state.revision() == self.current().revision() {
            return Ok(());
        }
        self.replace_record(state).await
    }

    async fn replace_record(&self, state: &DesiredState) -> Result<(), Refusal> {
        let record = self.locations.add_to(state.record());
        match self.cluster.replace_record(record).await {
            Ok(result) => result.map_err(Refusal::Record),
            Err(Stopped { .. }) => Err(Refusal::Leaving),
        }
    }

    fn commit(&mut self, state: DesiredState) {
        let state = Arc::new(state);
        let previous = self.current();
        if state.revision() != previous.revision() {
            log(state.transitions(&previous, self.clock.now()));
            self.probes.run(state.probes());
            self.ports.ask_soon();
            self.locations.follow(|| state.record());
            self.store.save(Arc::clone(&state));
        }
        // Expose the state only after handing it to the store, because a reader may immediately
        // wait for this revision to be saved.
        self.state.send_replace(state);
    }
}

/// Logs each transition as one line, even if a check has printed several.
pub(super) fn log(transitions: Vec<Transition>) {
    for transition in transitions {
        match transition {
            Transition::Expected(text) => tracing::info!("{}", escape_controls(&text)),
            Transition::Fault(text) => tracing::warn!("{}", escape_controls(&text)),
        }
    }
}
