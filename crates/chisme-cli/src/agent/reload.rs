//! The handle through which the API asks for a reload, and learns how the last one went.

use tokio::sync::{mpsc, oneshot, watch};

use crate::agent::status::redaction::without_values;
use crate::api::reload::Reloaded;

/// The capacity of the request channel. Request handlers wait when the channel is full.
const MAX_QUEUED_REQUESTS: usize = 8;

/// The result of a reload, or its error message.
pub(crate) type Outcome = Result<Reloaded, String>;

/// The reloads that clients are waiting for.
pub(crate) type ReloadRequests = mpsc::Receiver<oneshot::Sender<Outcome>>;

pub(crate) struct ReloadHandle {
    requests: mpsc::Sender<oneshot::Sender<Outcome>>,
    last: watch::Sender<LastReload>,
}

#[derive(Default)]
pub(crate) struct LastReload {
    /// The error, unless the last attempt has succeeded.
    error: Option<String>,
    /// The last success, whose settings still wait for a restart after a later failure.
    success: Reloaded,
    /// What is wrong with the files that are in use.
    file_problems: Vec<String>,
}

impl ReloadHandle {
    /// `error` says why the configuration could not be applied at startup.
    pub(crate) fn new(error: Option<String>) -> (Self, ReloadRequests) {
        let (requests, receiver) = mpsc::channel(MAX_QUEUED_REQUESTS);
        let last = watch::Sender::new(LastReload { error, ..LastReload::default() });
        (Self { requests, last }, receiver)
    }

    /// Asks for a reload, and waits for its outcome. Returns `None` if the agent is stopping.
    pub(crate) async fn request(&self) -> Option<Outcome> {
        let (answer, outcome) = oneshot::channel();
        self.requests.send(answer).await.ok()?;
        outcome.await.ok()
    }

    pub(crate) fn set_file_problems(&self, problems: Vec<String>) {
        self.last.send_modify(|last| last.file_problems = problems);
    }

    pub(crate) fn record(&self, outcome: Outcome) {
        self.last.send_modify(|last| match outcome {
            Ok(success) => {
                last.error = None;
                last.success = success;
            }
            Err(error) => last.error = Some(error),
        });
    }

    /// Returns a receiver that is notified after each reload.
    pub(crate) fn subscribe(&self) -> watch::Receiver<LastReload> {
        self.last.subscribe()
    }

    /// Describes how the running agent differs from its configuration.
    pub(crate) fn problems(&self) -> Vec<String> {
        let last = self.last.borrow();
        let mut problems = last.file_problems.clone();
        if let Some(error) = &last.error {
            problems.push(format!(
                "reloading the configuration has failed: {}; fix that, and run `chisme reload`",
                without_values(error)
            ));
        }
        problems.extend(last.success.describe_restarts());
        problems
    }
}
