//! Remembers the newcomers that were refused because a member holds their name.
//!
//! A refused newcomer retries every few seconds. If each retry tested the holder anew, packet loss
//! would sooner or later evict it: see the `name-twice-loss` scenario.

use std::collections::VecDeque;
use std::net::SocketAddr;

use crate::context::Liveness;
use crate::membership::Peer;
use crate::membership::readiness::REJECTION_MEMORY;
use crate::types::Id;
use crate::{Instant, Usage};

/// The maximum number of remembered claims. The one that was refused longest ago makes room.
const MAX_CLAIMS: usize = 64;

/// The refused claims, oldest first.
#[derive(Debug, Default)]
pub(super) struct RefusedClaims(VecDeque<Claim>);

#[derive(Debug)]
struct Claim {
    holder: Id,
    claimant: Peer,
    /// Whether the holder has answered since the claimant started. If so, the claimant is not the
    /// holder's successor.
    has_holder_answered: bool,
    refused_at: Instant,
}

impl RefusedClaims {
    pub(super) fn usage(&self) -> Usage {
        Usage::new("refused_claims", self.0.len(), MAX_CLAIMS)
    }

    pub(super) fn insert(&mut self, holder: Id, claimant: &Peer, liveness: Liveness, now: Instant) {
        let has_holder_answered =
            liveness == Liveness::Answered || self.has_answered(holder, claimant);
        self.0.retain(|claim| !claim.is_between(holder, claimant));
        if self.0.len() == MAX_CLAIMS {
            self.0.pop_front();
        }
        let claimant = claimant.clone();
        self.0.push_back(Claim { holder, claimant, has_holder_answered, refused_at: now });
    }

    /// Returns whether `holder` has answered for an earlier claim of the same process.
    pub(super) fn has_answered(&self, holder: Id, claimant: &Peer) -> bool {
        self.0.iter().any(|claim| claim.is_between(holder, claimant) && claim.has_holder_answered)
    }

    /// Returns the claimants that have retried recently, and so probably still run.
    pub(super) fn claimants(&self, now: Instant) -> impl Iterator<Item = &Peer> {
        self.0.iter().filter(move |claim| claim.is_recent(now)).map(|claim| &claim.claimant)
    }

    /// Forgets the claims against `holder`. Returns the latest claimant's address, if it has
    /// retried recently.
    pub(super) fn remove(&mut self, holder: Id, now: Instant) -> Option<SocketAddr> {
        let latest = self.0.iter().rfind(|claim| claim.holder == holder && claim.is_recent(now));
        let addr = latest.map(|claim| claim.claimant.from);
        self.0.retain(|claim| claim.holder != holder);
        addr
    }
}

impl Claim {
    fn is_between(&self, holder: Id, claimant: &Peer) -> bool {
        self.holder == holder && self.claimant.session == claimant.session
    }

    fn is_recent(&self, now: Instant) -> bool {
        now - self.refused_at < REJECTION_MEMORY
    }
}
