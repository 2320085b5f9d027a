//! Admission checks, which validate peers' updates before they reach the member table.
//!
//! [`Admission::check_sender`] checks the sender of a datagram, which is evidently alive.
//! [`Admission::check_update`] checks its updates about other members. protocol.md lists the
//! withheld updates under "State of a member".

use super::{LocalMember, Members, Peer};
use crate::types::{Id, LAST_INCARNATION};
use crate::wire::Update;
use crate::{Config, Counters, Instant, MemberState};

/// Limits how many members a faulty peer can invent.
///
/// An unknown member is accepted only while the number of up members is below a limit. The limit
/// starts at this value and grows by [`UNVERIFIED_PER_VERIFIED`] for each member that has answered
/// a probe. A node that joins a large cluster raises its limit by probing members as it learns of
/// them.
const UNVERIFIED_ALLOWANCE: usize = 1_024;
const UNVERIFIED_PER_VERIFIED: usize = 16;

/// Whether an update may change the member table.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Verdict {
    Accepted,
    Withheld,
    /// The update is deferred because it carries a newer session for a member that is still up. The
    /// current holder of the name must be probed first.
    NameIsTaken,
    /// The update is deferred because too many members have never answered this node. Some of them
    /// must be probed first.
    TooManyUnverified,
}

/// The result of checking a datagram's sender.
#[derive(Debug)]
pub(crate) enum SenderVerdict {
    /// The sender is a known member that is up.
    Member(Id),
    /// The sender is a new process. The rest of its datagram is ignored unless the update is
    /// accepted.
    Update(Box<Update>, Verdict),
    /// The sender's session has been superseded. The datagram is ignored and answered with a
    /// Notice.
    StaleSession,
    /// The sender is marked down or left. The datagram may be stale, so it is ignored: a down
    /// member must answer a probe to come back.
    StillDown(Id),
}

/// The node state borrowed for admission checks. Only the counters are modified.
pub(crate) struct Admission<'a> {
    pub(crate) now: Instant,
    pub(crate) config: &'a Config,
    pub(crate) local: &'a LocalMember,
    pub(crate) members: &'a Members,
    pub(crate) counters: &'a mut Counters,
}

impl Members {
    /// Returns whether the table can take another member that has never answered this node.
    pub(crate) const fn has_room_for_unverified(&self) -> bool {
        self.up() < UNVERIFIED_ALLOWANCE + self.answered() * UNVERIFIED_PER_VERIFIED
    }
}

impl Admission<'_> {
    /// Checks a datagram's sender. Senders that have not proved their address are subject to the
    /// limit on unverified members, because a faulty member can send under invented names.
    pub(crate) fn check_sender(&mut self, peer: &Peer) -> SenderVerdict {
        let entry = self.members.find(peer.hash);
        let is_outdated = entry.is_some_and(|entry| peer.session < entry.id().session);
        if peer.hash == self.local.hash || is_outdated {
            return SenderVerdict::StaleSession;
        }
        if let Some(entry) = entry
            && entry.id().session == peer.session
        {
            if !entry.is_up() {
                return SenderVerdict::StillDown(entry.id());
            }
            return SenderVerdict::Member(entry.id());
        }
        let update =
            Update::new(peer.sender.name.clone(), peer.session, peer.endpoints(), peer.status())
                .with_flags(peer.sender.flags);
        let verdict =
            if peer.is_proved { self.check(&update) } else { self.check_unverified(&update) };
        SenderVerdict::Update(Box::new(update), verdict)
    }

    /// Checks a new update that one member sent about another. Increments `updates_withheld` if the
    /// update is not accepted.
    pub(crate) fn check_update(&mut self, update: &Update) -> Verdict {
        let verdict = if self.is_plausible(update) {
            self.check_unverified(update)
        } else {
            Verdict::Withheld
        };
        if verdict != Verdict::Accepted {
            self.counters.updates_withheld += 1;
        }
        verdict
    }

    fn is_plausible(&self, update: &Update) -> bool {
        let status = update.status();
        if status.state == MemberState::Suspect && self.members.find(update.hash()).is_none() {
            // Don't add a member based on a suspicion: this node may have declared it down and
            // forgotten it long ago.
            return false;
        }
        if status.is_up() && status.incarnation > LAST_INCARNATION {
            // A real member starts a new session instead of exceeding `LAST_INCARNATION`.
            return false;
        }
        // Require an endpoint, or this node could never reach the member.
        !update.endpoints.is_empty()
    }

    /// Like `check`, but also enforces the limit on unverified members. Used for second-hand
    /// updates and unproven senders.
    pub(crate) fn check_unverified(&mut self, update: &Update) -> Verdict {
        let verdict = self.check(update);
        if verdict != Verdict::Accepted || self.members.find(update.hash()).is_some() {
            return verdict;
        }
        if self.members.has_room_for_unverified() {
            return Verdict::Accepted;
        }
        self.counters.reports_limited += 1;
        Verdict::TooManyUnverified
    }

    /// Runs the checks that apply to every update, regardless of its source.
    pub(crate) fn check(&mut self, update: &Update) -> Verdict {
        if self.local.clock.is_too_far_ahead(update.session, self.now) {
            return Verdict::Withheld;
        }
        let entry = self.members.find(update.hash());
        if let Some(entry) = entry
            && entry.is_up()
        {
            if update.session > entry.id().session {
                return Verdict::NameIsTaken;
            }
            return Verdict::Accepted;
        }
        // Updating an existing tombstone adds no member, so it is exempt from the size limit.
        let needs_room = entry.is_none() || update.status().is_up();
        if needs_room && self.members.up() >= self.config.room_for_members() {
            self.counters.members_turned_away += 1;
            return Verdict::Withheld;
        }
        Verdict::Accepted
    }
}
