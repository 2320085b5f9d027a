//! Publishes what the core has granted to each candidacy.

use std::collections::BTreeMap;

use chisme_proto::{CandidacyError, CandidacyId, Grant};
use tokio::sync::oneshot;

use crate::view::latest;

/// The channels to the handles of all candidacies. The core limits their number.
#[derive(Debug, Default)]
pub(super) struct Grants {
    channels: BTreeMap<CandidacyId, Channel>,
}

#[derive(Debug)]
struct Channel {
    grants: latest::Sender<Option<Grant>>,
    /// None once the candidacy has begun.
    answer: Option<oneshot::Sender<Result<(), CandidacyError>>>,
}

/// However the candidacy or the node ends, the handle is left without a grant.
impl Drop for Channel {
    fn drop(&mut self) {
        self.grants.modify(|grant| *grant = None);
    }
}

impl Grants {
    pub(super) fn open(
        &mut self,
        id: CandidacyId,
        grants: latest::Sender<Option<Grant>>,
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
            // If the caller has dropped its future, a withdrawal follows.
            _ = answer.send(result);
        }
    }

    pub(super) fn publish(&self, id: CandidacyId, grant: Option<Grant>) {
        if let Some(channel) = self.channels.get(&id) {
            channel.grants.modify(|published| *published = grant);
        }
    }

    pub(super) fn close(&mut self, id: CandidacyId) {
        self.channels.remove(&id);
    }

    pub(super) fn close_all(&mut self) {
        self.channels.clear();
    }
}
