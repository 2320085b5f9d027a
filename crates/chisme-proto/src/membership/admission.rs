//! Judges what others say about members before it changes the member table.
//!
//! [`Admission::judge_sender`] judges the sender of a datagram, which is alive as it sends. [`Admission::judge_update`] judges what it says of
//! others. PROTOCOL.md lists the updates that are withheld, with the reasons, under "State of a member".

use super::{Entry, Me, Members, Peer};
use crate::types::{Id, LAST_INCARNATION, Status};
use crate::wire::Update;
use crate::{Config, Counters, Instant, MemberState};

/// Unknown members are accepted while fewer members are up than so many, and so many for each that has answered this node. That
/// holds from the first moment on. A node that joins a large cluster asks members while it learns of others.
const NEVER_ANSWERED: usize = 1_024;
const PER_ANSWERED: usize = 16;

/// Whether an update may change the member table.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Judgement {
    Accepted,
    Withheld,
    /// Not yet: the update has a newer session of a name that is up, so the holder of the name has to be asked first.
    NameIsTaken,
    /// Not yet: there are too many members that have never answered this node. It has to ask whether they exist.
    TooManyUnconfirmed,
}

/// The judgement of the sender of a datagram.
#[derive(Debug)]
pub(crate) enum Judged {
    /// A member that is up. The datagram tells nothing new about it.
    Member(Id),
    /// The member table has to change first. If the update is not accepted, the rest of the datagram does not count.
    Update(Update, Judgement),
    /// The name has a newer session. The datagram is ignored, and its sender gets a Notice.
    StaleSession,
    /// The member is down here. The datagram is ignored, and the member gets the chance to refute the Down.
    StillDown(Id),
}

/// The state on which admission depends. It changes only counters.
pub(crate) struct Admission<'a> {
    pub(crate) now: Instant,
    pub(crate) config: &'a Config,
    pub(crate) me: &'a Me,
    pub(crate) members: &'a Members,
    pub(crate) counters: &'a mut Counters,
}

impl Admission<'_> {
    /// Judges the sender of a datagram. A faulty member can invent members and send in their names. So there is a limit to
    /// senders that have not proved their address by a handshake.
    pub(crate) fn judge_sender(&mut self, peer: &Peer) -> Judged {
        let entry = self.members.find(peer.hash);
        let is_outdated = entry.is_some_and(|entry| peer.session < entry.id().session);
        if peer.hash == self.me.hash || is_outdated {
            return Judged::StaleSession;
        }
        let status = peer.status();
        // Most datagrams have only the first endpoints of their sender. The others are known, or come in an update.
        let mut endpoints = peer.endpoints();
        if let Some(entry) = entry
            && entry.id().session == peer.session
        {
            let is_news = entry.accepts(peer.session, status);
            if entry.is_up() && !is_news {
                return Judged::Member(entry.id());
            }
            let has_waited = !peer.is_proved && self.may_be_outdated(status, entry);
            if has_waited || !is_news {
                // The member is down here, and this datagram may be old. If the member lives, it refutes the Down.
                return Judged::StillDown(entry.id());
            }
            endpoints = entry.endpoints();
            endpoints.follow(&peer.endpoints());
        }
        let update = Update::new(peer.sender.name.clone(), peer.session, endpoints, status);
        let judgement =
            if peer.is_proved { self.judge(&update) } else { self.judge_unproved(&update) };
        Judged::Update(update, judgement)
    }

    /// Judges an update that a member has sent about another one, and that is new here. Counts it if it is withheld.
    pub(crate) fn judge_update(&mut self, update: &Update, by: &Peer) -> Judgement {
        let judgement = if self.is_plausible(update, by) {
            self.judge_unproved(update)
        } else {
            Judgement::Withheld
        };
        if judgement != Judgement::Accepted {
            self.counters.updates_withheld += 1;
        }
        judgement
    }

    fn is_plausible(&self, update: &Update, by: &Peer) -> bool {
        let status = update.status();
        match self.members.find(update.hash()) {
            Some(entry) => {
                if entry.id().session == update.session && self.may_be_outdated(status, entry) {
                    return false;
                }
            }
            None => {
                // This node may have found the suspect down and forgotten it long ago.
                if status.state == MemberState::Suspect {
                    return false;
                }
            }
        }
        if status.is_up() && status.incarnation > LAST_INCARNATION {
            // A member takes a new session before.
            return false;
        }
        if update.endpoints.is_empty() {
            // This node could not reach the member.
            return false;
        }
        !self.is_unreliable(status, by)
    }

    /// Judges an update from another member than the one that it is about, or from a member that may be invented.
    pub(crate) fn judge_unproved(&mut self, update: &Update) -> Judgement {
        let judgement = self.judge(update);
        if judgement != Judgement::Accepted || self.members.find(update.hash()).is_some() {
            return judgement;
        }
        if self.members.up() < NEVER_ANSWERED + self.members.answered() * PER_ANSWERED {
            return Judgement::Accepted;
        }
        self.counters.reports_limited += 1;
        Judgement::TooManyUnconfirmed
    }

    /// Judges an update, wherever it comes from.
    pub(crate) fn judge(&mut self, update: &Update) -> Judgement {
        if self.me.clock.is_too_far(update.session, self.now) {
            return Judgement::Withheld;
        }
        let entry = self.members.find(update.hash());
        if let Some(entry) = entry
            && entry.is_up()
        {
            if update.session > entry.id().session {
                return Judgement::NameIsTaken;
            }
            return Judgement::Accepted;
        }
        // A member that is down needs no room to stay down.
        let needs_room = entry.is_none() || update.status().is_up();
        if needs_room && self.members.up() >= self.config.room_for_members() {
            self.counters.members_turned_away += 1;
            return Judgement::Withheld;
        }
        if entry.is_none() && update.name.kind() != self.me.name.kind() {
            return Judgement::Withheld;
        }
        Judgement::Accepted
    }

    /// Returns whether news that a member is up again does not count. This node has just begun to receive again, so the news
    /// may have waited while the member crashed.
    fn may_be_outdated(&self, status: Status, entry: &Entry) -> bool {
        status.is_up()
            && !entry.is_up()
            && self.me.hearing.is_catching_up(&self.config.detector, self.now)
    }

    /// Returns whether a report that a member is suspect or down does not count.
    fn is_unreliable(&self, status: Status, by: &Peer) -> bool {
        if matches!(status.state, MemberState::Alive | MemberState::Left) {
            return false;
        }
        if self.me.hearing.is_catching_up(&self.config.detector, self.now) {
            // This node has just begun to receive again, so the report may have waited.
            return true;
        }
        let Some(accuser) = self.members.find(by.hash) else { return false };
        // A suspect may hear nobody. And if the sender has refuted something since it wrote this, it may have been cut off.
        accuser.state() == MemberState::Suspect
            || by.sender.incarnation < accuser.status.incarnation
    }
}
