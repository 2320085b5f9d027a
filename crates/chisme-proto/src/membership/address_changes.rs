//! Changes to a member's addresses: its advertised endpoints, its path, and address test results.

use std::net::SocketAddr;

use super::addresses::AddressSet;
use super::entry::EndpointsState;
use super::{AddressTable, Entry, Members};
use crate::types::Id;
use crate::{Endpoints, Event, Instant, Warning};

impl Members {
    /// Updates a member's preferred endpoints to `primaries`. Returns the resulting events.
    pub(crate) fn set_primaries(&mut self, id: &Id, primaries: &Endpoints) -> Vec<Event> {
        let Some(entry) = self.get(id) else { return Vec::new() };
        let mut endpoints = entry.endpoints();
        endpoints.set_primaries(primaries);
        self.set_endpoints(id, endpoints)
    }

    /// Replaces all of a member's advertised endpoints, unless they come from its record. Returns
    /// the resulting events.
    pub(crate) fn set_endpoints(&mut self, id: &Id, all: Endpoints) -> Vec<Event> {
        if self.get(id).is_some_and(Entry::has_published_endpoints) {
            return Vec::new();
        }
        self.replace_endpoints(id, all)
    }

    /// Like `set_endpoints`, for the endpoints in a new version of the member's record.
    pub(crate) fn set_published_endpoints(&mut self, id: &Id, all: Endpoints) -> Vec<Event> {
        let events = self.replace_endpoints(id, all);
        if !events.is_empty()
            && let Some(entry) = self.at_mut(id.index)
        {
            entry.endpoints_state = EndpointsState::Moved;
        }
        events
    }

    fn replace_endpoints(&mut self, id: &Id, all: Endpoints) -> Vec<Event> {
        let Some(entry) = self.get(id) else { return Vec::new() };
        if entry.endpoints() == all || all.is_empty() {
            return Vec::new();
        }
        let old_view = self.view(entry);
        self.change_addresses(id, |addresses| addresses.set_endpoints(all));
        if let Some(entry) = self.at_mut(id.index)
            && entry.endpoints_state == EndpointsState::Older
        {
            entry.endpoints_state = EndpointsState::Moved;
        }
        self.publish(id.index, old_view)
    }

    /// Marks a member's endpoints as up to date for its current incarnation.
    pub(crate) fn confirm_endpoints(&mut self, id: &Id) {
        if let Some(entry) = self.at_mut(id.index) {
            entry.endpoints_state = EndpointsState::Current;
        }
    }

    /// Sets the address to which gossip for a member is sent. Returns the resulting events.
    pub(crate) fn set_path(&mut self, id: &Id, path: SocketAddr) -> Vec<Event> {
        let Some(entry) = self.get(id).filter(|entry| entry.path() != Some(path)) else {
            return Vec::new();
        };
        // Only the reachability of services depends on the path.
        if !entry.has_services() {
            self.change_addresses(id, |all| all.set_path(path));
            return Vec::new();
        }
        let old_view = self.view(entry);
        self.change_addresses(id, |all| all.set_path(path));
        self.publish(id.index, old_view)
    }

    /// Records that a member answered at `addr`. Returns the resulting events.
    pub(crate) fn confirm_address(
        &mut self,
        id: &Id,
        addr: SocketAddr,
        now: Instant,
    ) -> Vec<Event> {
        self.publish_table(id, |table| table.note_answer(addr, now))
    }

    /// Records the end of an address test, in which the addresses `failed` did not answer. Returns
    /// the resulting events.
    pub(crate) fn end_test(&mut self, id: &Id, failed: &[SocketAddr], now: Instant) -> Vec<Event> {
        let events = self.publish_table(id, |table| {
            for &addr in failed {
                table.note_failure(addr, now);
            }
        });
        self.change_addresses(id, AddressSet::end_test);
        events
    }

    /// Records whether a member is lossy, and how much it loses. Returns the resulting events.
    pub(crate) fn set_loss(&mut self, id: &Id, loss_percent: Option<u8>) -> Vec<Event> {
        let Some(entry) = self.get(id) else { return Vec::new() };
        let old_view = self.view(entry);
        self.change_addresses(id, |all| all.loss_percent = loss_percent);
        self.publish(id.index, old_view)
    }

    /// Applies `change` to a member's test results and returns the resulting events.
    fn publish_table(&mut self, id: &Id, change: impl FnOnce(&mut AddressTable)) -> Vec<Event> {
        let Some(entry) = self.get(id) else { return Vec::new() };
        let old_view = self.view(entry);
        self.change_addresses(id, |all| all.change_table(change));
        let mut events = self.publish(id.index, old_view);
        events.extend(self.warn_of_unadvertised_address(id).map(Event::Warning));
        events
    }

    /// Returns a warning the first time that a process is offered at an unadvertised address.
    fn warn_of_unadvertised_address(&mut self, id: &Id) -> Option<Warning> {
        let entry = self.get(id).filter(|entry| entry.is_up())?;
        let advertised = entry.endpoints();
        let offered = entry.offered();
        let addr = offered.iter().find(|addr| advertised.all().all(|own| own.ip() != addr.ip()))?;
        let peer = entry.name.clone();
        let mut has_warned = false;
        self.change_addresses(id, |all| has_warned = std::mem::replace(&mut all.has_warned, true));
        (!has_warned).then_some(Warning::UnadvertisedAddress { peer, addr })
    }

    /// Records an unvalidated source address from which a member sent a datagram.
    pub(crate) fn set_seen(&mut self, id: &Id, from: SocketAddr, now: Instant) {
        self.change_addresses(id, |all| all.seen = Some((from, now)));
    }

    /// Modifies a member's addresses. This bypasses `Members::change` because addresses do not
    /// affect the table's totals or digests.
    fn change_addresses(&mut self, id: &Id, change: impl FnOnce(&mut AddressSet)) {
        if let Some(entry) = self.at_mut(id.index) {
            entry.change_addresses(change);
        }
    }
}
