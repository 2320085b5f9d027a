//! The state that the driver publishes to the handles, and how events update it.

use std::sync::Arc;

use chisme_proto::{Connectivity, MemberState, Node, NodeName, NodeState, NotReady, StopReason};

use super::clock::Clock;
use super::snapshot::Snapshot;

/// A snapshot and its version, which grows with every change. A reader skips the events that the
/// snapshot already contains.
#[derive(Clone, Debug)]
pub(crate) struct Published {
    pub(crate) version: u64,
    pub(crate) snapshot: Arc<Snapshot>,
    pub(crate) reach: Connectivity,
    /// Why the node has stopped. None while it runs or leaves.
    pub(crate) stopped: Option<StopReason>,
}

impl Published {
    /// Returns whether the node has begun to learn of other members, and may still lack some.
    pub(crate) fn is_syncing(&self) -> bool {
        match self.reach.not_ready {
            None => false,
            Some(NotReady::Syncing) => true,
            // Members may contact the node before any of them has answered it.
            Some(_) => self.snapshot.live() > 1,
        }
    }

    /// Returns all that the node knows now.
    pub(crate) fn of(node: &Node, clock: &Clock, version: u64, prefer: &[String]) -> Self {
        let others = node.members().into_iter().map(|view| clock.member(view));
        let snapshot = Arc::new(Snapshot::new(clock.member(node.local()), others).prefer(prefer));
        Self { version, snapshot, reach: node.reach(), stopped: None }
    }

    /// Returns whether the node runs, and has not begun to leave.
    pub(crate) fn is_member(&self) -> bool {
        self.snapshot.local().state.is_up()
    }

    /// Takes the node out of its own view, as its peers do. So it owns no keys and leads no job any
    /// more.
    pub(crate) fn withdraw(&mut self, state: MemberState, clock: &Clock) {
        if !self.is_member() {
            return;
        }
        let mut local = self.snapshot.local().clone();
        local.state = state;
        local.since = clock.time_of_day(clock.now());
        Arc::make_mut(&mut self.snapshot).set(local);
        self.reach.state = NodeState::Stopped;
        self.reach.not_ready = Some(NotReady::Stopped);
    }

    /// Adds what the node knows now of these members, of the departed members, and of itself.
    pub(crate) fn update(&mut self, node: &Node, clock: &Clock, mut changed: Vec<NodeName>) {
        for member in self.snapshot.departed().iter().filter(|member| !member.is_local) {
            // No event reports that the node has forgotten a departed member, or its record.
            let view = node.member(&member.name);
            if view.is_none_or(|view| {
                !view.state.is_up() && !Arc::ptr_eq(&view.record, &member.record)
            }) {
                changed.push(member.name.clone());
            }
        }
        let is_member = self.is_member();
        // It is copied only if somebody still has the last one.
        let snapshot = Arc::make_mut(&mut self.snapshot);
        if is_member {
            snapshot.set(clock.member(node.local()));
        }
        for name in &changed {
            match node.member(name) {
                Some(view) => snapshot.set(clock.member(view)),
                None => snapshot.remove(name),
            }
        }
    }
}
