//! Decides the state of this node, and whether it is ready.
//!
//! The components count the node as joined as soon as a member answers and, with `require_seeds`,
//! it knows that this is the right cluster. Users see it as joining until it also has the member
//! list, and the records of these members.

use std::time::Duration;

use super::{Node, Phase};
use crate::context::{Spread, Timer};
use crate::membership::{Details, SyncState};
use crate::types::{Id, Status};
use crate::{Connectivity, Greeting, NodeState, NotReady};

/// How long a node that has met a member waits for a complete member list.
const MEMBER_LIST_TIMEOUT: Duration = Duration::from_secs(10);

/// How long a node that is not ready greets as starting, and so keeps other clusters waiting.
/// That covers a cached "no such name" of 30 s, and a dial of the seeds.
const STARTUP_TIME: Duration = Duration::from_secs(60);

impl Node {
    /// Returns the state of this node, and when it last heard from a member. Any input may change
    /// the state.
    pub fn reach(&self) -> Connectivity {
        let is_member = self.local.state.has_joined();
        let not_ready = self.not_ready();
        let state = match not_ready {
            None => self.local.state,
            Some(NotReady::Stopped) => NodeState::Stopped,
            Some(_) => NodeState::Joining,
        };
        Connectivity {
            last_heard: is_member.then_some(self.local.health.last_heard()),
            state,
            state_since: self.local.state_since,
            is_refused: self.components.join.was_refused && !is_member,
            not_ready,
        }
    }

    /// Returns what this node sends on an incoming TCP connection. Any input may change it.
    pub fn greeting(&self) -> Greeting {
        match self.not_ready() {
            // In these states, the seeds no longer keep the node from becoming ready.
            None | Some(NotReady::Syncing | NotReady::FormerPeers) => Greeting::Ready,
            Some(NotReady::SeedsUnresolved | NotReady::SeedsSilent)
                if self.now - self.local.started < STARTUP_TIME =>
            {
                Greeting::Starting
            }
            Some(_) => Greeting::Stuck,
        }
    }

    /// A member that is ready has welcomed this node, so this is the right cluster.
    pub(super) fn accepted_by_ready_node(&mut self) {
        if self.config.require_seeds && self.local.state == NodeState::Joining {
            self.components.join.note_accepted();
            // Members that are not ready may have listed only a part of the cluster.
            self.local.sync = SyncState::AwaitsMembers;
        }
    }

    pub(super) fn not_ready(&self) -> Option<NotReady> {
        if self.phase != Phase::Running {
            return Some(NotReady::Stopped);
        }
        if self.local.state == NodeState::Joining {
            return self.awaited();
        }
        match self.local.sync {
            SyncState::Done => None,
            _ if self.members.up() == 0 => self.awaited(),
            _ => Some(NotReady::Syncing),
        }
    }

    /// Follows the evidence, after each input.
    pub(super) fn update_state(&mut self) {
        self.set_state(self.present_state());
        if self.config.require_seeds && self.local.state == NodeState::First {
            self.components.join.note_founded();
        }
        if self.local.state != NodeState::Joining {
            self.update_sync();
        }
    }

    fn update_sync(&mut self) {
        // The members that go down now may be running, and their records were not fetched.
        if self.local.state == NodeState::CutOff && self.local.sync != SyncState::Done {
            self.local.sync = SyncState::AwaitsMembers;
        }
        match self.local.sync {
            // The node is the first, or its contacts have gone before they listed the members.
            SyncState::AwaitsMembers if self.members.up() == 0 => {
                self.timers.clear(Timer::MemberList);
                // A node that had peers is ready while it is alone, but syncs when it meets them.
                if self.awaited().is_none() && !self.config.had_peers {
                    self.local.sync = SyncState::Done;
                }
            }
            SyncState::AwaitsMembers => {
                self.timers.set_earlier(Timer::MemberList, self.now + MEMBER_LIST_TIMEOUT);
            }
            SyncState::AwaitsRecords(listed) if self.members.awaits_record_since(listed) => {}
            SyncState::AwaitsRecords(_) | SyncState::Done => self.local.sync = SyncState::Done,
        }
    }

    /// The node has the member list, or has waited for it long enough.
    pub(super) fn stop_awaiting_members(&mut self) {
        if self.local.awaits_member_list() {
            self.timers.clear(Timer::MemberList);
            self.local.sync = SyncState::AwaitsRecords(self.now);
        }
    }

    fn present_state(&self) -> NodeState {
        let was_member = self.local.state.has_joined();
        if was_member && self.components.isolation.is_cut_off() {
            return NodeState::CutOff;
        }
        if was_member {
            return NodeState::Joined;
        }
        match self.awaited() {
            Some(_) => NodeState::Joining,
            None if self.members.answered() > 0 => NodeState::Joined,
            None => NodeState::First,
        }
    }

    /// Returns why a node that has not joined has to expect other nodes.
    fn awaited(&self) -> Option<NotReady> {
        if self.members.answered() > 0 {
            return self.components.join.awaited_with_peers(&self.config, &self.local, self.now);
        }
        let awaited = self.components.join.awaited(&self.config, &self.local, self.now);
        if awaited.is_none() && self.members.up() > 0 {
            return Some(NotReady::SeedsSilent);
        }
        awaited
    }

    fn set_state(&mut self, state: NodeState) {
        let old = std::mem::replace(&mut self.local.state, state);
        if old != state {
            self.local.state_since = self.now;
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
        self.local.sync = SyncState::AwaitsMembers;
        self.set_state(NodeState::Joining);
    }
}
