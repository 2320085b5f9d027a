//! Forwards lease grants from the protocol core to the candidacy handles.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use chisme_proto::{CandidacyError, CandidacyId, Grant, Instant, Right, Term};
use tokio::sync::oneshot;

use crate::view::latest;

/// How long the result of a [`LivenessCheck`] is reused, which saves system calls in a burst of
/// datagrams. No replacement for a candidate can start within this time.
const LIVENESS_CACHE_TIME: Duration = Duration::from_millis(1);

/// Returns whether the other process that a candidacy stands for is still alive.
pub(crate) struct LivenessCheck(pub(crate) Box<dyn Fn() -> bool + Send + Sync>);

impl fmt::Debug for LivenessCheck {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("LivenessCheck")
    }
}

/// What a candidacy currently holds.
#[derive(Clone, Debug, Default)]
pub(crate) struct Granted {
    pub(crate) grant: Option<Grant>,
    /// Counts every change other than a timely renewal, so that a slow reader can tell that a right
    /// was lost and has come back.
    pub(crate) changes: u64,
    /// The latest term, and when it ends or has ended. The leader's stop time counts from then.
    pub(crate) last_term: Option<(Term, Instant)>,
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
        if let Some(Grant { right: Right::Lead(term), until, .. }) = grant {
            self.last_term = Some((term, until));
        } else if let Some((_, end)) = &mut self.last_term {
            *end = now.min(*end);
        }
        self.grant = grant;
    }
}

/// The channels that deliver grants, one per candidacy. The map is bounded because the core limits
/// the number of candidacies.
#[derive(Debug, Default)]
pub(super) struct Grants {
    channels: BTreeMap<CandidacyId, Channel>,
    liveness_checked: Instant,
}

#[derive(Debug)]
struct Channel {
    grants: latest::Sender<Granted>,
    liveness: Option<LivenessCheck>,
    /// Reports the result of the `Begin` command. `None` once that result has been sent.
    answer: Option<oneshot::Sender<Result<(), CandidacyError>>>,
}

impl Channel {
    fn expiry(&self) -> Option<Instant> {
        Some(self.grants.get().grant?.until)
    }

    fn is_dead(&self) -> bool {
        // The core would ignore the end of a candidacy that has not begun.
        let has_begun = self.answer.is_none();
        has_begun && self.liveness.as_ref().is_some_and(|LivenessCheck(is_alive)| !is_alive())
    }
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
        liveness: Option<LivenessCheck>,
        answer: oneshot::Sender<Result<(), CandidacyError>>,
    ) {
        self.channels.insert(id, Channel { grants, liveness, answer: Some(answer) });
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

    /// Ends the grants that have expired, which the core cannot report while the node is frozen.
    pub(super) fn end_expired(&self, now: Instant) {
        for (id, channel) in &self.channels {
            if channel.expiry().is_some_and(|expiry| expiry <= now) {
                self.publish(*id, None, now);
            }
        }
    }

    pub(super) fn next_expiry(&self) -> Option<Instant> {
        self.channels.values().filter_map(Channel::expiry).min()
    }

    pub(super) fn close(&mut self, id: CandidacyId) {
        self.channels.remove(&id);
    }

    /// Closes the candidacies whose process has died, and returns their ids.
    pub(super) fn close_dead(&mut self, now: Instant) -> Vec<CandidacyId> {
        if now - self.liveness_checked < LIVENESS_CACHE_TIME {
            return Vec::new();
        }
        self.liveness_checked = now;
        let mut dead = Vec::new();
        for (id, channel) in &self.channels {
            if channel.is_dead() {
                dead.push(*id);
            }
        }
        self.channels.retain(|id, _| !dead.contains(id));
        dead
    }

    /// Ends all grants at `now`, and closes their channels.
    pub(super) fn close_all(&mut self, now: Instant) {
        for id in self.channels.keys() {
            self.publish(*id, None, now);
        }
        self.channels.clear();
    }
}
