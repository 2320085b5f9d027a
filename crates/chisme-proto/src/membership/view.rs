//! The user-facing view of the member table.

use std::net::IpAddr;
use std::sync::Arc;

use super::entry::RecordState;
use super::events::events;
use super::{Entry, Members};
use crate::types::{Id, Index};
use crate::{Endpoints, Event, MemberState, MemberView, Reachability, Record};

impl Members {
    /// Returns a member as users currently see it, or `None` if they have never seen it up.
    pub(crate) fn view(&self, entry: &Entry) -> Option<MemberView> {
        if entry.is_record_awaited() {
            return self.awaited.view_before(entry.index);
        }
        if let Some(view) = self.views_before_leave.get(&entry.index) {
            return Some(view.clone());
        }
        let state = entry.shown?;
        let record = match &entry.record {
            Some(known) => Arc::clone(&known.record),
            None => Record::nothing(),
        };
        let down_cause = if state == MemberState::Down { self.cause(entry).cloned() } else { None };
        let endpoints = entry.offered();
        Some(MemberView {
            name: entry.name.clone(),
            state,
            session: entry.session,
            endpoints,
            reachability: if state.is_up() {
                entry.reachability()
            } else {
                Reachability::default()
            },
            loss_percent: entry.loss_percent().filter(|_| state.is_up()),
            host_ip: None,
            is_on_this_host: !entry.is_unreachable() && self.is_on_this_host(&endpoints),
            is_busy: entry.is_busy,
            is_forgotten: state == MemberState::Left && entry.status.is_forgotten,
            down_cause,
            since: entry.since,
            record,
            is_record_known: entry.record_state == RecordState::Known,
            is_local: false,
        })
    }

    /// Sets this host's addresses. Returns events for members whose `is_on_this_host` changed.
    pub(crate) fn set_host_addresses(&mut self, ips: &[IpAddr]) -> Vec<Event> {
        let up = self.iter().filter(|entry| entry.is_up());
        let old_views: Vec<_> = up.map(|entry| (entry.id().index, self.view(entry))).collect();
        self.host_addresses = ips.to_vec();
        let mut events = Vec::new();
        for (index, old_view) in old_views {
            events.extend(self.publish(index, old_view));
        }
        events
    }

    fn is_on_this_host(&self, endpoints: &Endpoints) -> bool {
        let Some(first) = endpoints.iter().next() else { return false };
        first.ip().is_loopback() || self.host_addresses.contains(&first.ip())
    }

    /// Marks a suspect member as busy because its host answered. Returns a `Busy` event if the
    /// member was not already busy.
    pub(crate) fn set_busy(&mut self, id: &Id) -> Option<Event> {
        let entry = self.at_mut(id.index)?;
        if entry.is_busy || entry.is_record_awaited() || entry.shown != Some(MemberState::Suspect) {
            return None;
        }
        entry.is_busy = true;
        self.view(self.at(id.index)?).map(Event::Busy)
    }

    /// Makes a member's current state visible to users. Returns the events for the change from
    /// `old_view`.
    pub(super) fn publish(&mut self, index: Index, old_view: Option<MemberView>) -> Vec<Event> {
        if self.views_before_leave.contains_key(&index) {
            return Vec::new();
        }
        let Some(entry) = self.at_mut(index) else { return Vec::new() };
        if entry.is_record_awaited() {
            return Vec::new();
        }
        let mut state = entry.status.shown();
        if old_view.is_none() && !state.is_up() {
            // Users never saw the member come up, so don't report its departure.
            return Vec::new();
        }
        // The same goes for a successor of a member that has left. If it were listed as down
        // without an event, its own leave would be a second `Left` in a row.
        if !state.is_up() && old_view.as_ref().is_some_and(|old| old.state == MemberState::Left) {
            state = MemberState::Left;
        }
        entry.shown = Some(state);
        let view = self.at(index).and_then(|entry| self.view(entry));
        let Some(view) = view else { return Vec::new() };
        if state.is_up() {
            self.sessions_seen_up.remove(&index);
        } else if let Some(old) = old_view.as_ref().filter(|old| old.session != view.session) {
            self.sessions_seen_up.entry(index).or_insert(old.session);
        }
        let mut events = events(old_view, view);
        // Users match `Left` with an earlier `Up` by its session.
        if let [Event::Left(member)] = &mut events[..]
            && let Some(session) = self.sessions_seen_up.get(&index)
        {
            member.session = *session;
        }
        events
    }
}
