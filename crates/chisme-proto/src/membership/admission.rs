//! Admission: checks what others report about members before it changes the member table.
//!
//! [`Admission::check_sender`] checks the sender of a datagram, which is evidently alive. [`Admission::check_update`] checks
//! its updates about other members. protocol.md lists the withheld updates under "State of a member".

use super::{LocalMember, Members, Peer};
use crate::types::{Id, LAST_INCARNATION};
use crate::wire::Update;
use crate::{Config, Counters, Instant, MemberState};

/// Unknown members are accepted while fewer members are up than so many, and so many for each that has answered this node. That
/// holds from the first moment on. A node that joins a large cluster asks members while it learns of others.
const UNVERIFIED_ALLOWANCE: usize = 1_024;
const UNVERIFIED_PER_VERIFIED: usize = 16;

/// Whether an update may change the member table.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Verdict {
    Accepted,
    Withheld,
    /// Not yet: the update has a newer session of a name that is up, so the holder of the name has to be asked first.
    NameIsTaken,
    /// Not yet: there are too many members that have never answered this node. It has to ask whether they exist.
    TooManyUnverified,
}

/// The verdict about the sender of a datagram.
#[derive(Debug)]
pub(crate) enum SenderVerdict {
    /// A member that is up.
    Member(Id),
    /// A new process. If the update is not accepted, the rest of the datagram does not count.
    Update(Update, Verdict),
    /// The name has a newer session. The datagram is ignored, and its sender gets a Notice.
    StaleSession,
    /// The member is down here. The datagram may be old, so it is ignored. The member is back when it answers a probe.
    StillDown(Id),
}

/// The state on which admission depends. It changes only counters.
pub(crate) struct Admission<'a> {
    pub(crate) now: Instant,
    pub(crate) config: &'a Config,
    pub(crate) local: &'a LocalMember,
    pub(crate) members: &'a Members,
    pub(crate) counters: &'a mut Counters,
}

impl Members {
    /// Returns whether a member is accepted that this node knows only from a report.
    pub(crate) const fn has_room_for_unverified(&self) -> bool {
        self.up() < UNVERIFIED_ALLOWANCE + self.answered() * UNVERIFIED_PER_VERIFIED
    }
}

impl Admission<'_> {
    /// Checks the sender of a datagram. A faulty member can invent members and send in their names. So there is a limit to
    /// senders that have not proved their address by a handshake.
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
        SenderVerdict::Update(update, verdict)
    }

    /// Checks an update that a member has sent about another one, and that is new here. Counts it if it is withheld.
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
            // This node may have found the suspect down and forgotten it long ago.
            return false;
        }
        if status.is_up() && status.incarnation > LAST_INCARNATION {
            // A member takes a new session before.
            return false;
        }
        // Without an endpoint, this node could not reach the member.
        !update.endpoints.is_empty()
    }

    /// Checks an update from another member than the one that it is about, or from a member that may be invented.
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

    /// Checks an update, wherever it comes from.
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
        // A member that is down needs no room to stay down.
        let needs_room = entry.is_none() || update.status().is_up();
        if needs_room && self.members.up() >= self.config.room_for_members() {
            self.counters.members_turned_away += 1;
            return Verdict::Withheld;
        }
        if entry.is_none() && update.name.kind() != self.local.name.kind() {
            return Verdict::Withheld;
        }
        Verdict::Accepted
    }
}
