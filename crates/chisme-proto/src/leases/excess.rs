//! Proves that more participants run than the bound allows, and remembers them.
//!
//! The majority also covers all participants that are up, but a partition makes the others go
//! down. So four participants with a bound of 3 would give each pair its own holder.
//!
//! Being listed as up is no proof, because a dead host stays listed for a while beside its
//! replacement, and counting it for good would prevent the next failover. So the participants must
//! each answer a request that was sent after the last of them appeared.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::membership::Members;
use crate::types::NameHash;
use crate::{Instant, Session, Subject};

/// How long a participant that has withdrawn stays in the proved group. A program may begin a new
/// candidacy after each term, but one that returns much later may replace a dead host.
const WITHDRAWAL_GRACE: Duration = Duration::from_secs(10);

/// Other participants, each with its process.
type Processes = BTreeMap<NameHash, Session>;

/// The maps hold only participants that are among the candidacy's voters, or once were together.
#[derive(Clone, Debug, Default)]
pub(super) struct Excess {
    /// The participants that are up, while they are too many.
    listed: Processes,
    /// When this node saw the last of `listed` appear.
    listed_since: Instant,
    /// Those of `listed` that have answered since.
    answered: Processes,
    /// The largest group that has run together with this node, without the processes that are known
    /// to have ended. Empty unless the group exceeds the bound.
    proved: Processes,
    /// Those of `proved` that have withdrawn, and since when. They do not count.
    withdrawn: BTreeMap<NameHash, Instant>,
    /// The bound of the latest candidacy.
    bound: usize,
}

impl Excess {
    /// Returns how many participants are proved to run, including this one, or 0 if they are within
    /// the bound.
    pub(super) fn count(&self) -> usize {
        if self.standing() < self.bound.max(1) { 0 } else { self.standing() + 1 }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.proved.is_empty()
    }

    fn standing(&self) -> usize {
        self.proved.len() - self.withdrawn.len()
    }

    /// Begins or ends the search for a proof, depending on the other participants that are `up`.
    pub(super) fn list(&mut self, up: &[(NameHash, Session)], bound: usize, now: Instant) {
        self.bound = bound;
        if up.len() < bound {
            self.listed.clear();
            self.answered.clear();
            return;
        }
        if up.iter().any(|(hash, session)| self.listed.get(hash) != Some(session)) {
            self.listed_since = now;
            self.answered.clear();
        }
        self.listed = up.iter().copied().collect();
        self.answered.retain(|hash, _| self.listed.contains_key(hash));
    }

    /// Returns the participants whose answer could add to a proof.
    pub(super) fn unanswered(&self) -> impl Iterator<Item = NameHash> {
        self.listed.keys().copied().filter(|hash| !self.answered.contains_key(hash))
    }

    /// Notes an answer to a request that was `sent` at that time. Returns whether the count rose.
    pub(super) fn note_answer(&mut self, hash: NameHash, session: Session, sent: Instant) -> bool {
        if sent < self.listed_since || self.listed.get(&hash) != Some(&session) {
            return false;
        }
        let is_new = self.answered.insert(hash, session).is_none();
        if !is_new || self.answered.len() < self.bound.max(self.standing()) {
            return false;
        }
        let before = self.count();
        // Replace the group. Adding to it would count each host that a rollout has powered off.
        self.proved.clone_from(&self.answered);
        self.withdrawn.clear();
        self.count() > before
    }

    /// Stops counting the participants that have withdrawn, left, exited or been forgotten, and
    /// returns them. Silence is not enough.
    pub(super) fn take_ended(
        &mut self,
        subject: &Subject,
        members: &Members,
        now: Instant,
    ) -> Vec<NameHash> {
        let withdrawn_before = std::mem::take(&mut self.withdrawn);
        let mut ended = Vec::new();
        self.proved.retain(|&hash, &mut session| {
            let since = withdrawn_before.get(&hash).copied();
            if since.is_some_and(|since| now - since >= WITHDRAWAL_GRACE) {
                return false;
            }
            let member = members.in_session(hash, session);
            let Some(member) = member.filter(|one| one.is_up() || members.is_missing(one)) else {
                ended.push(hash);
                return false;
            };
            let has_withdrawn = match &member.record {
                Some(known) => !known.record.candidacies.contains_key(subject),
                None => since.is_some(),
            };
            if has_withdrawn {
                self.withdrawn.insert(hash, since.unwrap_or(now));
                ended.push(hash);
            }
            true
        });
        if self.proved.len() < self.bound {
            self.proved.clear();
            self.withdrawn.clear();
        }
        ended.retain(|hash| !withdrawn_before.contains_key(hash));
        ended
    }
}
