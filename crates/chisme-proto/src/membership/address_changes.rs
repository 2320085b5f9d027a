//! Changes to a member's addresses: its advertised endpoints, its path, and address test results.

use std::net::SocketAddr;

use super::addresses::AddressSet;
use super::entry::EndpointsState;
use super::{Entry, Members};
use crate::types::Id;
use crate::{Endpoints, Event, Instant};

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

    /// Sets the address to which gossip for a member is sent.
    pub(crate) fn set_path(&mut self, id: &Id, path: SocketAddr) {
        if self.get(id).is_some_and(|entry| entry.path() != Some(path)) {
            self.change_addresses(id, |all| all.path = Some(path));
        }
    }

    /// Records that a member answered at `addr`. Returns the resulting events.
    pub(crate) fn confirm_address(
        &mut self,
        id: &Id,
        addr: SocketAddr,
        now: Instant,
    ) -> Vec<Event> {
        self.publish_addresses(id, |all| all.table.note_answer(addr, now))
    }

    /// Records that a member's `addrs` failed an address test. Returns the resulting events.
    pub(crate) fn fail_addresses(
        &mut self,
        id: &Id,
        addrs: &[SocketAddr],
        now: Instant,
    ) -> Vec<Event> {
        self.publish_addresses(id, |all| {
            for &addr in addrs {
                all.table.note_failure(addr, now);
            }
        })
    }

    /// Applies `change` to a member's addresses and returns the resulting events.
    fn publish_addresses(&mut self, id: &Id, change: impl FnOnce(&mut AddressSet)) -> Vec<Event> {
        let Some(entry) = self.get(id) else { return Vec::new() };
        let old_view = self.view(entry);
        self.change_addresses(id, change);
        self.publish(id.index, old_view)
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
