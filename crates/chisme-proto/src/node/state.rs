//! Determines this node's join state and readiness.
//!
//! Internally, the node has joined as soon as a member answers and, with `require_seeds`, the
//! cluster is confirmed to be the right one. Users see it as joining until the member list and the
//! members' records have also arrived.

use std::time::Duration;

use super::{Node, Phase};
use crate::context::{Spread, Timer};
use crate::membership::{Details, SyncState};
use crate::types::{Id, Status};
use crate::{Connectivity, Greeting, NodeState, NotReady};

/// How long to wait for the complete member list after first contact with a member.
const MEMBER_LIST_TIMEOUT: Duration = Duration::from_secs(10);

/// How long after startup a node that isn't ready responds with `Greeting::Starting`. This greeting
/// can make other starting nodes wait for it. The period is long enough for a 30 s negative DNS
/// cache entry to expire and for the seeds to be dialled.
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
            // `Syncing` and `FormerPeers` count as ready here, because the node is no longer
            // waiting for its seeds.
            None | Some(NotReady::Syncing | NotReady::FormerPeers) => Greeting::Ready,
            Some(NotReady::SeedsUnresolved | NotReady::SeedsSilent)
                if self.now - self.local.started < STARTUP_TIME =>
            {
                Greeting::Starting
            }
            Some(_) => Greeting::Stuck,
        }
    }

    /// Handles a `Welcome` from a ready member. Receiving one confirms that this node has found the
    /// right cluster.
    pub(super) fn accepted_by_ready_node(&mut self) {
        if self.config.require_seeds && self.local.state == NodeState::Joining {
            self.components.join.note_accepted();
            // Wait for the member list again: a list from a member that wasn't ready may have been
            // incomplete.
            self.local.sync = SyncState::AwaitsMembers;
        }
    }

    pub(super) fn not_ready(&self) -> Option<NotReady> {
        if self.phase != Phase::Running {
            return Some(NotReady::Stopped);
        }
        if self.local.state == NodeState::Joining {
            return self.not_ready_reason();
        }
        match self.local.sync {
            SyncState::Done => None,
            _ if self.members.up() == 0 => self.not_ready_reason(),
            _ => Some(NotReady::Syncing),
        }
    }

    /// Recomputes the join state and the sync state. Called after each input.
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
        // Restart the sync if the node is cut off midway. The members it now declares down may
        // still be running, and their records haven't been fetched.
        if self.local.state == NodeState::CutOff && self.local.sync != SyncState::Done {
            self.local.sync = SyncState::AwaitsMembers;
        }
        match self.local.sync {
            // There is no peer to sync with: either this is the first node, or its contacts
            // departed before sending the member list.
            SyncState::AwaitsMembers if self.members.up() == 0 => {
                self.timers.clear(Timer::MemberList);
                // If the node had peers before a restart, leave the sync pending, so that it runs
                // when they reconnect.
                if self.not_ready_reason().is_none() && !self.config.had_peers {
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

    /// Moves on to waiting for records, once the member list has arrived or timed out.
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
        match self.not_ready_reason() {
            Some(_) => NodeState::Joining,
            None if self.members.answered() > 0 => NodeState::Joined,
            None => NodeState::First,
        }
    }

    /// Returns why this node cannot yet join or start a cluster, or `None` if it can.
    fn not_ready_reason(&self) -> Option<NotReady> {
        if self.members.answered() > 0 {
            return self.components.join.awaited_with_peers(&self.config, &self.local, self.now);
        }
        let reason = self.components.join.not_ready_reason(&self.config, &self.local, self.now);
        if reason.is_none() && self.members.up() > 0 {
            return Some(NotReady::SeedsSilent);
        }
        reason
    }

    fn set_state(&mut self, state: NodeState) {
        let old = std::mem::replace(&mut self.local.state, state);
        if old != state {
            self.local.state_since = self.now;
            self.run(|components, cx| components.pubsub.on_state(old, cx));
        }
    }

    /// Gives up this node's name to another process: forgets all members and returns to `Joining`.
    /// The members' tombstones are kept, so that the node can redial them once the name is free.
    pub(super) fn yield_name(&mut self) {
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
