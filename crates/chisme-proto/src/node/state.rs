//! Decides the state of this node: joining, first, joined or cut off.

use super::Node;
use crate::context::Spread;
use crate::membership::Details;
use crate::types::{Id, Status};
use crate::{Connectivity, NodeState, NotReady, Output};

impl Node {
    /// Returns the state of this node, and when it last heard from a member.
    pub fn reach(&self) -> Connectivity {
        let state = self.local.state;
        let is_member = state.has_joined();
        Connectivity {
            last_heard: is_member.then_some(self.local.health.last_heard()),
            state,
            is_refused: self.components.join.was_refused && !is_member,
            is_synced: self.local.is_synced,
            not_ready: if state == NodeState::Joining { self.awaited() } else { None },
        }
    }

    /// Follows the evidence, after each input.
    pub(super) fn update_state(&mut self) {
        self.set_state(self.present_state());
    }

    fn present_state(&self) -> NodeState {
        let was_member = self.local.state.has_joined();
        if was_member && self.components.isolation.is_cut_off() {
            return NodeState::CutOff;
        }
        if was_member || self.members.answered() > 0 {
            return NodeState::Joined;
        }
        match self.awaited() {
            Some(_) => NodeState::Joining,
            None => NodeState::First,
        }
    }

    /// Returns why a node that has not joined has to expect other nodes.
    fn awaited(&self) -> Option<NotReady> {
        let awaited = self.components.join.awaited(&self.config, &self.local, self.now);
        if awaited.is_none() && self.members.up() > 0 {
            return Some(NotReady::SeedsSilent);
        }
        awaited
    }

    fn set_state(&mut self, state: NodeState) {
        let old = std::mem::replace(&mut self.local.state, state);
        if old != state {
            self.output(Output::StateChanged(state));
            self.run(|components, cx| components.pubsub.on_state(old, cx));
        }
    }

    /// Another process has the name of this node. Like a refused newcomer, this node has no members until it joins again.
    /// Their tombstones stay, so that it dials them when the name is free.
    pub(super) fn give_way(&mut self) {
        let mut members: Vec<(Id, Status)> = Vec::new();
        for member in self.members.iter() {
            members.push((member.id(), Status::forgotten(member.status.incarnation)));
        }
        for (id, status) in members {
            self.apply_update(id, status, Details::default(), Spread::No);
        }
        self.local.is_synced = false;
        self.set_state(NodeState::Joining);
    }
}
