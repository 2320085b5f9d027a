//! The status of a member, and the precedence between two statuses. Even a `Down` status can be
//! overridden by a higher incarnation.

use super::numbered;

numbered! {
    /// The state of a member, as this node sees it.
    pub enum MemberState {
        /// The member answers probes.
        Alive = 0 "alive",
        /// A probe failed. The member counts as up until the suspicion times out.
        Suspect = 1 "suspect",
        /// The member was declared failed.
        Down = 2 "down",
        /// The member has left the cluster.
        Left = 3 "left",
    }
}

impl MemberState {
    /// Returns whether the member is alive or suspect.
    pub const fn is_up(self) -> bool {
        matches!(self, Self::Alive | Self::Suspect)
    }
}

/// A counter that a member increments to refute a suspicion or a down report. It never decreases
/// within a session.
pub(crate) type Incarnation = u16;

/// The incarnation at which a node starts a new session instead of incrementing further.
pub(crate) const LAST_INCARNATION: Incarnation = Incarnation::MAX - 256;

/// The status of a member in one session.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Status {
    pub(crate) state: MemberState,
    pub(crate) incarnation: Incarnation,
    /// Whether the member is down and a user has removed it permanently.
    pub(crate) is_forgotten: bool,
}

impl Status {
    pub(crate) const fn new(state: MemberState, incarnation: Incarnation) -> Self {
        Self { state, incarnation, is_forgotten: false }
    }

    /// Returns the status of a failed member that a user has removed.
    pub(crate) const fn forgotten(incarnation: Incarnation) -> Self {
        Self { state: MemberState::Down, incarnation, is_forgotten: true }
    }

    pub(crate) const fn is_up(self) -> bool {
        self.state.is_up()
    }

    /// Returns the incarnation that the member must exceed to refute this status, if it is suspect
    /// or down.
    pub(crate) const fn incarnation_to_exceed(self) -> Option<Incarnation> {
        match self.state {
            MemberState::Suspect | MemberState::Down => Some(self.incarnation),
            MemberState::Alive | MemberState::Left => None,
        }
    }

    /// Returns the state shown to users. A forgotten member is shown as `Left`.
    pub(crate) const fn shown(self) -> MemberState {
        if self.is_forgotten { MemberState::Left } else { self.state }
    }

    /// Returns whether this status overrides the `known` status of the same session (SWIM paper,
    /// §4.2).
    ///
    /// The higher incarnation wins. On a tie, `Down` overrides `Suspect`, which overrides `Alive`.
    /// As in memberlist, an `Alive` status with a higher incarnation revives a down member. Only
    /// the `Left` state is final.
    pub(crate) fn replaces(self, known: Self) -> bool {
        if known.state == MemberState::Left {
            return false;
        }
        if self.state == MemberState::Left {
            return true;
        }
        if known.state == MemberState::Down && self.state == MemberState::Down {
            if known.is_forgotten || self.is_forgotten {
                return !known.is_forgotten;
            }
            return self.incarnation > known.incarnation;
        }
        if known.state == MemberState::Down && self.state == MemberState::Suspect {
            // A suspicion doesn't revive a down member. If the member is running, it will refute
            // the suspicion with an `Alive` update.
            return false;
        }
        if self.incarnation != known.incarnation {
            return self.incarnation > known.incarnation;
        }
        self.state > known.state
    }
}
