//! Passes evidence to the readiness state machine, and reports this node's state.

use super::Node;
use crate::context::{Spread, Timer};
use crate::membership::Details;
use crate::membership::readiness::{Evidence, Facts, Lookup};
use crate::types::{Id, Status};
use crate::{Connectivity, Contact, ContactReport, Greeting, NodeState, NotReady};

impl Node {
    /// Returns the state of this node, and when it last heard from a member. Any input may change
    /// the state.
    pub fn reach(&self) -> Connectivity {
        let not_ready = self.local.readiness.not_ready();
        let state = match not_ready {
            None => self.local.state,
            Some(NotReady::Stopped) => NodeState::Stopped,
            Some(_) => NodeState::Joining,
        };
        Connectivity {
            last_heard: self.local.state.has_joined().then_some(self.local.health.last_heard()),
            state,
            state_since: self.local.state_since,
            is_refused: self.local.readiness.is_refused(),
            misses_former_peers: self.local.readiness.misses_former_peers(&self.config),
            has_silent_seed: self.local.readiness.is_first_beside_silent_seed(),
            not_ready,
        }
    }

    /// Returns what this node sends on an incoming TCP connection. Any input may change it.
    pub fn greeting(&self) -> Greeting {
        self.local.readiness.greeting(self.now)
    }

    /// Returns the finding for each seed address.
    pub fn seed_findings(&self) -> Vec<ContactReport> {
        self.components.join.report_findings(&self.local, &self.members)
    }

    pub(super) fn handle_seeds(&mut self, contacts: Vec<Contact>, lookup: Lookup) {
        self.run(|components, cx| components.join.handle_seeds(contacts, cx));
        self.update_readiness(Evidence::LookedUp(lookup));
    }

    pub(super) fn update_readiness(&mut self, evidence: Evidence) {
        let facts = Facts {
            now: self.now,
            config: &self.config,
            endpoints: self.local.endpoints,
            members: &self.members,
            is_cut_off: self.components.isolation.is_cut_off(),
            seeds: self.components.join.findings(&self.local),
        };
        let before = self.local.readiness.deadline();
        self.local.readiness.handle(evidence, &facts);
        match self.local.readiness.deadline() {
            // Leave the timer alone, because a pause of the process may have postponed it.
            deadline if deadline == before => {}
            Some(deadline) => self.timers.set(Timer::Readiness, deadline),
            None => self.timers.clear(Timer::Readiness),
        }
    }

    /// Re-evaluates readiness, and tells the components of a new state. Called after each input.
    pub(super) fn update_state(&mut self) {
        if !self.local.readiness.is_settled() {
            self.update_readiness(Evidence::Changed);
        }
        let state = match self.local.readiness.protocol_state() {
            NodeState::Joined if self.components.isolation.is_cut_off() => NodeState::CutOff,
            state => state,
        };
        let old = std::mem::replace(&mut self.local.state, state);
        if old != state {
            self.local.state_since = self.now;
            self.run(|components, cx| components.pubsub.on_state(old, cx));
        }
    }

    /// Gives up this node's name to another process: forgets all members and returns to `Joining`.
    /// The members' tombstones are kept, so that the node can redial them once the name is free.
    pub(super) fn yield_name(&mut self) {
        self.local.has_yielded_name = true;
        let mut members: Vec<(Id, Status)> = Vec::new();
        for member in self.members.iter() {
            members.push((member.id(), Status::forgotten(member.status.incarnation)));
        }
        for (id, status) in members {
            self.apply_update(id, status, Details::default(), Spread::No);
        }
        self.update_readiness(Evidence::NameLost);
    }
}
