//! Determines whether this node can reach a member's services, and at which addresses.
//!
//! `path::reachability` schedules the tests, `path::validation` sends the probes, and the member's
//! `AddressTable` stores the results.

use std::net::SocketAddr;

use super::{Components, Node};
use crate::Event;
use crate::context::Context;
use crate::membership::Entry;
use crate::path::candidates::Socket;
use crate::path::reachability::Step;
use crate::types::Id;

impl Node {
    /// Schedules an address test after a member's services or addresses change. Skipped if the
    /// member has a single address and there is no reason to doubt it.
    pub(super) fn check_new_addresses(&mut self, id: Id) {
        self.resume_loss_counts(id);
        let Some(entry) = self.member_with_services(&id) else { return };
        // Also test a member that advertises one of this node's own addresses. This can happen with
        // containers on different hosts.
        let has_own_address =
            entry.endpoints().all().any(|addr| self.local.endpoints.contains(addr));
        if has_own_address || entry.is_unreachable() || entry.has_several_addresses() {
            self.run(|components, cx| components.address_tests.start_soon(id, cx));
        }
    }

    /// Tests a member's addresses after it answered through a relay, since the direct path may be
    /// broken.
    pub(super) fn answered_through_relay(&mut self, id: Id) {
        if self.member_with_services(&id).is_some_and(|entry| !entry.is_unreachable()) {
            self.run(|components, cx| components.address_tests.start_patiently(id, cx));
        }
    }

    /// Records that a member answered a datagram sent from `socket` to `addr`.
    pub(super) fn answered_at(&mut self, id: &Id, addr: SocketAddr, socket: Socket) {
        let Some(entry) = self.members.get(id) else { return };
        if socket == Socket::Main && !entry.endpoints().contains(addr) {
            // Ignore an unadvertised address here: it may be a NAT mapping that works only for the
            // main socket, and not for service clients.
            return;
        }
        // Avoid allocating a table in the common case of a single address that has never failed.
        let needs_table = entry.has_several_addresses()
            || !entry.address_table().is_empty()
            || self.components.address_tests.is_running(id);
        if needs_table {
            let events = self.members.confirm_address(id, addr, self.now);
            self.publish_test_result(id, events);
        }
    }

    /// Sends the address probes that are due, and records the results of tests that have finished.
    pub(super) fn run_address_tests(&mut self) {
        while let Some(step) = self.run(Components::next_address_test_step) {
            match step {
                Step::Probe(id, probes) => {
                    self.run(|components, cx| components.paths.test(&id, probes, cx));
                }
                Step::Conclude(id, failed) => self.conclude_test(id, &failed),
            }
        }
    }

    fn conclude_test(&mut self, id: Id, failed: &[SocketAddr]) {
        if !failed.is_empty() && !self.members.get(&id).is_some_and(Entry::is_alive) {
            // A suspect may be silent on every address, so retest later instead of recording
            // failures.
            return self.run(|components, cx| components.address_tests.start_soon(id, cx));
        }
        let events = self.members.end_test(&id, failed, self.now);
        self.publish_test_result(&id, events);
        self.run(|components, cx| components.address_tests.schedule_retest(id, cx));
    }

    fn publish_test_result(&mut self, id: &Id, events: Vec<Event>) {
        for event in &events {
            match event {
                Event::Unreachable(_) => {
                    self.run(|components, cx| components.announce_unreachable(*id, cx));
                }
                Event::Reachable(_) => self.resume_loss_counts(*id),
                _ => continue,
            }
            self.run(|components, cx| components.address_tests.follow_up(id, cx));
        }
        self.emit_events(events);
    }

    pub(super) fn member_with_services(&self, id: &Id) -> Option<&Entry> {
        self.members.get(id).filter(|entry| entry.is_up() && entry.has_services())
    }
}

impl Components {
    fn next_address_test_step(&mut self, cx: &mut Context<'_>) -> Option<Step> {
        let settings = &cx.config.detector;
        self.address_tests.next_step(|id| self.verifier.probe_timeout(id, settings), cx)
    }
}
