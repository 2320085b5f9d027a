//! The voter for the keys of a service. It promises each instance to name it in all answers for one
//! lease.

use std::collections::BTreeMap;

use crate::wire::{CLAIMS_PER_PAGE, MAX_CLAIMS, RosterDigest, RosterPage, RosterRequest};
use crate::{Claim, ClaimId, Instant, LeaseTime};

#[derive(Debug, Default)]
pub(super) struct Roster {
    listed: BTreeMap<Claim, Listing>,
}

/// The time in which all answers name a claim.
#[derive(Clone, Copy, Debug)]
struct Listing {
    since: Instant,
    until: Instant,
}

impl Roster {
    pub(super) fn answer(
        &mut self,
        request: RosterRequest,
        lease: LeaseTime,
        now: Instant,
    ) -> Vec<RosterPage> {
        self.listed.retain(|_, listing| now < listing.until);
        let settled = request.claim.and_then(|claim| self.list(claim, lease, now));

        let claims: Vec<Claim> = self.listed.keys().copied().collect();
        let digest = RosterDigest::of(&claims);
        let total = u16::try_from(claims.len()).expect("MAX_CLAIMS fits");
        let empty = RosterPage { sent: request.sent, settled, digest, total, claims: Vec::new() };
        if digest == request.known || claims.is_empty() {
            return vec![empty];
        }
        let pages = claims.chunks(CLAIMS_PER_PAGE);
        pages.map(|page| RosterPage { claims: page.to_vec(), ..empty.clone() }).collect()
    }

    /// Lists a claim for one more lease. Returns its id once it has been listed for a whole lease,
    /// because the answers that did not name it have then expired.
    fn list(&mut self, claim: Claim, lease: LeaseTime, now: Instant) -> Option<ClaimId> {
        if self.listed.len() >= MAX_CLAIMS && !self.listed.contains_key(&claim) {
            return None;
        }
        let listing = self.listed.entry(claim).or_insert(Listing { since: now, until: now });
        listing.until = now + lease.length();
        (now - listing.since >= lease.length()).then_some(claim.id)
    }

    pub(super) fn release(&mut self, id: ClaimId) {
        self.listed.retain(|claim, _| claim.id != id);
    }
}
