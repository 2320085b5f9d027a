//! The context and outbox for one step of an election or sharding.

use std::collections::VecDeque;

use rand::rngs::ChaCha8Rng;

use crate::types::NameHash;
use crate::wire::LeaseMessage;
use crate::{Instant, LeaseTime};

/// The number of times a release is sent, since releases are not acknowledged. If every copy is
/// lost, the promise simply expires.
const RELEASE_COPIES: usize = 3;

pub(super) struct Round<'a> {
    pub(super) now: Instant,
    pub(super) unix_millis: u64,
    pub(super) lease: LeaseTime,
    /// The participants to contact, including this node. An inaccurate list cannot affect safety.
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

    /// Returns the expiry time of a command issued now. A command is valid for two command
    /// intervals, in case the next one is late.
    pub(super) fn command_expiry(&self) -> Instant {
        self.now + 2 * self.lease.command_interval()
    }

    /// Returns whether a vote is missing or needs renewing, given when it was last requested.
    pub(super) fn is_due(&self, last_vote: Option<Instant>) -> bool {
        last_vote.is_none_or(|sent| self.now - sent >= self.lease.renewal_age())
    }

    /// Returns the time until which a majority of votes is valid, or `None` if there are too few
    /// votes. `requested` holds the time at which each vote was requested.
    ///
    /// Each lease is measured from the request, because the reply may have been delayed
    /// arbitrarily.
    pub(super) fn promised_until(&self, mut requested: Vec<Instant>) -> Option<Instant> {
        requested.sort_unstable_by(|one, other| other.cmp(one));
        let oldest = *requested.get(self.majority - 1)?;
        Some(oldest + (self.lease.length() - self.lease.drift_margin()))
    }
}
