//! The calls that wait for the node's answer.

use std::collections::BTreeMap;
use std::time::Duration;

use chisme_proto::{ContactReport, MemberKeys, PublishError, RecordError, RequestId};
use tokio::sync::oneshot::Sender;

use super::publish_slots::PublishSlot;
use crate::error::Error;

/// Where the answer to a call goes. A send fails only if the caller has dropped its future.
pub(super) enum Answer {
    Connect(Sender<Result<Vec<ContactReport>, Error>>),
    Ping(Sender<Result<Option<Duration>, Error>>),
    Edit(Sender<Result<(), RecordError>>),
    Publish { answer: Sender<Result<(), PublishError>>, _slot: PublishSlot },
    ChangeKeys(Sender<Result<Vec<MemberKeys>, Error>>),
}

/// The map is bounded, because the node limits each kind of request, and answers at once beyond
/// that limit.
#[derive(Default)]
pub(super) struct Answers {
    pending: BTreeMap<RequestId, Answer>,
    last_id: u64,
}

impl Answers {
    pub(super) const fn next_id(&mut self) -> RequestId {
        self.last_id += 1;
        RequestId(self.last_id)
    }

    pub(super) fn insert(&mut self, request: RequestId, answer: Answer) {
        self.pending.insert(request, answer);
    }

    pub(super) fn take(&mut self, request: RequestId) -> Option<Answer> {
        self.pending.remove(&request)
    }

    /// Fails the calls that wait for a peer, which a frozen node does not hear.
    pub(super) fn fail_as_stalled(&mut self) {
        for (request, answer) in std::mem::take(&mut self.pending) {
            match answer {
                Answer::Connect(answer) => _ = answer.send(Err(Error::stalled())),
                Answer::Ping(answer) => _ = answer.send(Err(Error::stalled())),
                Answer::ChangeKeys(answer) => _ = answer.send(Err(Error::stalled())),
                Answer::Publish { answer, .. } => _ = answer.send(Err(PublishError::NotConfirmed)),
                Answer::Edit(_) => self.insert(request, answer),
            }
        }
    }
}
