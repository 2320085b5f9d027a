//! The state that the driver publishes to the handles, and how events update it.

use std::sync::Arc;

use chisme_proto::{Connectivity, Event as NodeEvent, MemberState, Node, NodeName, Record};

use super::clock::Clock;
use super::event::StopReason;
use super::snapshot::Snapshot;

/// A snapshot and its version, which grows with every change. A reader skips the events that the snapshot already
/// contains.
#[derive(Clone, Debug)]
pub(crate) struct Published {
    pub(crate) version: u64,
    pub(crate) snapshot: Arc<Snapshot>,
    pub(crate) reach: Connectivity,
    /// Why the node has stopped. None while it runs or leaves.
    pub(crate) stopped: Option<StopReason>,
}

impl Published {
    /// Returns all that the node knows now.
    pub(crate) fn of(node: &Node, clock: &Clock, version: u64) -> Self {
        let others = node.members().into_iter().map(|view| clock.member(view));
        let snapshot = Arc::new(Snapshot::new(clock.member(node.local()), others));
        Self { version, snapshot, reach: node.reach(), stopped: None }
    }

    /// Returns whether the node runs, and has not begun to leave.
    pub(crate) fn is_member(&self) -> bool {
        self.snapshot.local().state.is_up()
    }

    /// Takes the node out of its own view, as its peers do. So it owns no keys and leads no job any more.
    pub(crate) fn withdraw(&mut self, state: MemberState, clock: &Clock) {
        if !self.is_member() {
            return;
        }
        let mut local = self.snapshot.local().clone();
        local.state = state;
        local.since = clock.time_of_day(clock.now());
        local.record = Record::nothing();
        Arc::make_mut(&mut self.snapshot).set(local);
    }

    /// Adds what the node knows now of the members in these events, and of itself. The caller sets the version.
    pub(crate) fn update(&mut self, node: &Node, clock: &Clock, events: &[NodeEvent]) {
        self.reach = node.reach();
        let is_member = self.is_member();
        // It is copied only if somebody still has the last one.
        let snapshot = Arc::make_mut(&mut self.snapshot);
        if is_member {
            snapshot.set(clock.member(node.local()));
        }
        for name in events.iter().filter_map(changed_member) {
            match node.member(name) {
                Some(view) => snapshot.set(clock.member(view)),
                // It was down or has left, and is forgotten already.
                None => snapshot.remove(name),
            }
        }
        let mut forgotten = Vec::new();
        for member in snapshot.departed() {
            if !member.is_local && node.member(&member.name).is_none() {
                forgotten.push(member.name.clone());
            }
        }
        for name in &forgotten {
            snapshot.remove(name);
        }
    }
}

/// Returns the other member that an event changes in the snapshot.
const fn changed_member(event: &NodeEvent) -> Option<&NodeName> {
    match event {
        NodeEvent::Up(view)
        | NodeEvent::Suspect(view)
        | NodeEvent::Busy(view)
        | NodeEvent::Recovered(view)
        | NodeEvent::Unreachable(view)
        | NodeEvent::Reachable(view)
        | NodeEvent::Down(view)
        | NodeEvent::Left(view)
        | NodeEvent::Updated(view) => Some(&view.name),
        _ => None,
    }
}
