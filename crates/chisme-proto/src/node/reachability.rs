//! Collects the evidence that says where a member's services are offered, and whether this node
//! reaches them.
//!
//! `path::address_tests` has the schedule, `path::validation` sends the probes, and the member's
//! `AddressTable` has the result.

use std::net::SocketAddr;

use super::Node;
use crate::membership::Entry;
use crate::path::address_tests::Step;
use crate::path::candidates::Socket;
use crate::types::Id;

impl Node {
    /// Tests a member whose services or addresses are new here, unless it has one address that may
    /// work.
    pub(super) fn check_new_addresses(&mut self, id: Id) {
        let Some(entry) = self.member_with_services(&id) else { return };
        // Containers on different hosts may have the same address.
        let has_own_address =
            entry.endpoints().all().any(|addr| self.local.endpoints.contains(addr));
        if has_own_address || entry.is_unreachable() || entry.has_several_addresses() {
            self.run(|components, cx| components.address_tests.start_soon(id, cx));
        }
    }

    /// A member has answered a probe only through a relay.
    pub(super) fn answered_through_relay(&mut self, id: Id) {
        if self.member_with_services(&id).is_some_and(|entry| !entry.is_unreachable()) {
            self.run(|components, cx| components.address_tests.start_now(id, cx));
        }
    }

    /// A member has answered a datagram that went from this socket to this address.
    pub(super) fn answered_at(&mut self, id: &Id, addr: SocketAddr, socket: Socket) {
        let Some(entry) = self.members.exactly(id) else { return };
        if socket == Socket::Main && !entry.endpoints().contains(addr) {
            // That may be a NAT's flow, which no client can use.
            return;
        }
        // Most members have one address that has never failed, and need no memory for a table.
        let needs_table = entry.has_several_addresses()
            || !entry.address_table().is_empty()
            || self.components.address_tests.is_running(id);
        if needs_table {
            let events = self.members.confirm_address(id, addr, self.now);
            self.publish(events);
        }
    }

    /// Sends the rounds that are due, and ends the tests that have a result.
    pub(super) fn run_address_tests(&mut self) {
        while let Some(step) = self.run(|components, cx| components.address_tests.next_step(cx)) {
            match step {
                Step::Probe(id, probes) => {
                    self.run(|components, cx| components.paths.test(&id, probes, cx));
                }
                Step::Conclude(id, failed) => self.conclude_test(id, &failed),
            }
        }
    }

    fn conclude_test(&mut self, id: Id, failed: &[SocketAddr]) {
        if !failed.is_empty() && !self.members.exactly(&id).is_some_and(Entry::is_alive) {
            // The silence of a suspect says nothing about its addresses.
            return self.run(|components, cx| components.address_tests.start_soon(id, cx));
        }
        let events = self.members.fail_addresses(&id, failed, self.now);
        self.publish(events);
        self.run(|components, cx| components.address_tests.schedule_retest(id, cx));
    }

    fn member_with_services(&self, id: &Id) -> Option<&Entry> {
        self.members.exactly(id).filter(|entry| entry.is_up() && entry.has_services())
    }
}
