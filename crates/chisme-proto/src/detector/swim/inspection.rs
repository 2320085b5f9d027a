//! Exposes the calls to foca, and foca's member states, to the node's tests.

use foca::State;

use super::Swim;
use crate::MemberState;
use crate::types::{ShortId, Status};

pub(crate) use super::instance::Crossing;

pub(crate) type FocaTimer = super::instance::FocaTimer;

impl Swim {
    /// Drains the recorded interactions with foca.
    pub(crate) fn take_crossings(&mut self) -> Vec<Crossing> {
        std::mem::take(&mut self.foca.crossings)
    }

    /// Returns the members that foca considers alive or suspect.
    pub(crate) fn members(&self) -> Vec<(ShortId, Status)> {
        let mut members = Vec::new();
        for member in self.foca.members() {
            let state = match member.state() {
                State::Alive => MemberState::Alive,
                State::Suspect => MemberState::Suspect,
                State::Down => MemberState::Down,
            };
            members.push((*member.id(), Status::new(state, member.incarnation())));
        }
        members
    }

    pub(crate) const fn group_bits(&self) -> u32 {
        self.group_bits
    }

    /// Moves the recorded interactions to `new` so that tests still see them after foca restarts.
    pub(super) fn pass_crossings_to(&mut self, mut new: Self) -> Self {
        new.foca.crossings.splice(..0, self.take_crossings());
        new
    }
}
