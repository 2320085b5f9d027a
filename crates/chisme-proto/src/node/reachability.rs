//! Offers a member's services at the address where it answers, and marks members that are unreachable from this node.
//!
//! `path::reachability` has the schedule, `path::validation` sends the probes, and the member table has the result.

use super::Node;
use crate::membership::Entry;
use crate::types::Id;

impl Node {
    /// Checks a member whose services or addresses are new here, unless it has one address that may work.
    pub(super) fn check_new_addresses(&mut self, id: Id) {
        let Some(entry) = self.member_with_services(&id) else { return };
        let mut named = entry.endpoints().all();
        // Containers on different hosts may have the same address.
        let has_own_address = named.any(|addr| self.local.endpoints.contains(addr));
        let is_doubtful = has_own_address && entry.path().is_none();
        if is_doubtful || entry.is_unreachable() || entry.has_unverified_address() {
            self.run(|components, cx| components.reachability.start_soon(id, cx));
        }
    }

    /// A member has answered a probe only through a relay.
    pub(super) fn answered_through_relay(&mut self, id: Id) {
        if self.member_with_services(&id).is_some() {
            self.run(|components, cx| components.reachability.start_now(id, cx));
        }
    }

    pub(super) fn answered_directly(&mut self, id: &Id) {
        self.components.reachability.answered(id);
        let events = self.members.set_reachable(id);
        self.publish(events);
    }

    /// Sends the rounds that are due, and ends the checks that have a result.
    pub(super) fn check_reachability(&mut self) {
        while let Some(check) = self.run(|components, cx| components.reachability.take_due(cx)) {
            let id = check.member;
            let Some(entry) = self.member_with_services(&id) else { continue };
            if check.is_answered && (check.is_over() || !entry.has_unverified_address()) {
                continue;
            }
            if check.is_over() {
                let events = self.members.set_unreachable(&id);
                self.publish(events);
            }
            self.run(|components, cx| {
                components.paths.probe_all(&id, cx);
                components.reachability.repeat(check, cx);
            });
        }
    }

    fn member_with_services(&self, id: &Id) -> Option<&Entry> {
        self.members.exactly(id).filter(|entry| entry.is_up() && entry.has_services())
    }
}
