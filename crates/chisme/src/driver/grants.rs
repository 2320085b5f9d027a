//! Forwards lease grants from the protocol core to the candidacy handles.

use std::collections::BTreeMap;

use chisme_proto::{CandidacyError, CandidacyId, Grant, Instant};
use tokio::sync::oneshot;

use crate::view::latest;

/// What a candidacy currently holds.
#[derive(Clone, Debug, Default)]
pub(crate) struct Granted {
    pub(crate) grant: Option<Grant>,
    /// Counts every change other than a timely renewal, so that a slow reader can tell that a right
    /// was lost and has come back.
    pub(crate) changes: u64,
}

impl Granted {
    fn replace(&mut self, grant: Option<Grant>, now: Instant) {
        let is_unchanged = match (&self.grant, &grant) {
            (Some(old), Some(new)) => old.right == new.right && now < old.until,
            (None, None) => true,
            _ => false,
        };
        if !is_unchanged {
            self.changes += 1;
        }
        self.grant = grant;
    }
}

/// The channels that deliver grants, one per candidacy. The map is bounded because the core limits
/// the number of candidacies.
#[derive(Debug, Default)]
pub(super) struct Grants {
    channels: BTreeMap<CandidacyId, Channel>,
}

#[derive(Debug)]
struct Channel {
    grants: latest::Sender<Granted>,
    /// Reports the result of the `Begin` command. `None` once that result has been sent.
    answer: Option<oneshot::Sender<Result<(), CandidacyError>>>,
}

/// Clears the grant, so that a handle cannot keep it after the candidacy or the node has ended.
impl Drop for Channel {
    fn drop(&mut self) {
        self.grants.modify(|granted| granted.grant = None);
    }
}

impl Grants {
    pub(super) fn open(
        &mut self,
        id: CandidacyId,
        grants: latest::Sender<Granted>,
        answer: oneshot::Sender<Result<(), CandidacyError>>,
    ) {
        self.channels.insert(id, Channel { grants, answer: Some(answer) });
    }

    pub(super) fn begun(&mut self, id: CandidacyId, result: Result<(), CandidacyError>) {
        let answer = self.channels.get_mut(&id).and_then(|channel| channel.answer.take());
        if result.is_err() {
            self.close(id);
        }
        if let Some(answer) = answer {
            // A send error needs no cleanup, because a cancelled caller withdraws the candidacy
            // itself.
            _ = answer.send(result);
        }
    }

    pub(super) fn publish(&self, id: CandidacyId, grant: Option<Grant>, now: Instant) {
        if let Some(channel) = self.channels.get(&id) {
            channel.grants.modify(|granted| granted.replace(grant, now));
        }
    }

    pub(super) fn close(&mut self, id: CandidacyId) {
        self.channels.remove(&id);
    }

    pub(super) fn close_all(&mut self) {
        self.channels.clear();
    }
}
