//! What an election or a sharding knows during one step, and the messages that it sends.

use std::collections::VecDeque;

use rand::rngs::ChaCha8Rng;

use crate::types::NameHash;
use crate::wire::LeaseMessage;
use crate::{Instant, LeaseTime};

/// Nobody acknowledges a release. If all copies are lost, the promise expires.
const RELEASE_COPIES: usize = 3;

pub(super) struct Round<'a> {
    pub(super) now: Instant,
    pub(super) unix_millis: u64,
    pub(super) lease: LeaseTime,
    /// The participants to ask, including this node. Safety does not depend on them.
    pub(super) voters: &'a [NameHash],
    pub(super) majority: usize,
    pub(super) rng: &'a mut ChaCha8Rng,
    pub(super) outbox: VecDeque<(NameHash, LeaseMessage)>,
}

impl Round<'_> {
    pub(super) fn send(&mut self, to: NameHash, message: LeaseMessage) {
        self.outbox.push_back((to, message));
    }

    pub(super) fn release(&mut self, message: &LeaseMessage) {
        for voter in self.voters.repeat(RELEASE_COPIES) {
            self.send(voter, message.clone());
        }
    }

    /// Returns until when the application's command counts. One command may come late.
    pub(super) fn command_expiry(&self) -> Instant {
        self.now + 2 * self.lease.command_interval()
    }

    /// Returns whether to ask a voter again, whose last vote was requested at this time.
    pub(super) fn is_due(&self, last_vote: Option<Instant>) -> bool {
        last_vote.is_none_or(|sent| self.now - sent >= self.lease.renewal_age())
    }

    /// Returns until when a majority keeps its promise, given when each vote was requested.
    ///
    /// A vote counts from the request, because its answer may have been delayed for any time.
    pub(super) fn promised_until(&self, mut requested: Vec<Instant>) -> Option<Instant> {
        requested.sort_unstable_by(|one, other| other.cmp(one));
        let oldest = *requested.get(self.majority - 1)?;
        Some(oldest + (self.lease.length() - self.lease.drift_margin()))
    }
}
