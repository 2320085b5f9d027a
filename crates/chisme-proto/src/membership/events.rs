//! Derives membership events by comparing a member's old and new views.

use crate::{Change, DownCause, Event, Instant, MemberState, MemberView, Reachability};

/// Returns the events that describe the change from `old` to `new`.
pub(super) fn events(old: Option<MemberView>, new: MemberView) -> Vec<Event> {
    let Some(old) = old else { return events_of_arrival(new) };
    if old.session != new.session {
        // The member restarted, so emit `Down` for the old process before the events for the new
        // one.
        let mut events = Vec::new();
        if old.state.is_up() {
            events.push(Event::Down(replaced(old, new.since)));
        }
        events.extend(events_of_arrival(new));
        return events;
    }
    if old.state.is_up() {
        return events_after_up(&old, new);
    }
    if old.state == MemberState::Down && new.state == MemberState::Left {
        // Emit `Left` even though the member was already down. This typically happens when a user
        // removes the member.
        return vec![Event::Left(new)];
    }
    events_of_arrival(new)
}

/// Returns `old` marked as down, for a process that was replaced by a newer session.
pub(super) fn replaced(old: MemberView, at: Instant) -> MemberView {
    MemberView {
        state: MemberState::Down,
        is_busy: false,
        reachability: Reachability::default(),
        loss_percent: None,
        down_cause: Some(DownCause::restarted()),
        since: at,
        ..old
    }
}

/// Returns the events for a member that was not previously up.
fn events_of_arrival(new: MemberView) -> Vec<Event> {
    match new.state {
        MemberState::Alive => vec![Event::Up(new)],
        MemberState::Suspect => {
            let alive = MemberView { state: MemberState::Alive, ..new.clone() };
            vec![Event::Up(alive), Event::Suspect(new)]
        }
        MemberState::Down | MemberState::Left => Vec::new(),
    }
}

/// Returns the events for a member that was previously up.
fn events_after_up(old: &MemberView, new: MemberView) -> Vec<Event> {
    match new.state {
        MemberState::Down => return vec![Event::Down(new)],
        MemberState::Left => return vec![Event::Left(new)],
        MemberState::Alive | MemberState::Suspect => {}
    }
    let mut events = Vec::new();
    let changed = MemberView { state: old.state, ..new.clone() };
    let changes = changes(old, &new);
    if !changes.is_empty() {
        events.push(Event::Updated(changed.clone(), changes));
    }
    match (is_unreachable(old), is_unreachable(&new)) {
        (false, true) => events.push(Event::Unreachable(changed.clone())),
        (true, false) => events.push(Event::Reachable(changed.clone())),
        _ => {}
    }
    match new.loss_percent {
        loss if loss == old.loss_percent => {}
        Some(_) => events.push(Event::Lossy(changed)),
        None => events.push(Event::LossEnded(changed)),
    }
    match (old.state, new.state) {
        (MemberState::Alive, MemberState::Suspect) => events.push(Event::Suspect(new)),
        (MemberState::Suspect, MemberState::Alive) => events.push(Event::Recovered(new)),
        _ => {}
    }
    events
}

/// Returns the changes to report in an `Updated` event.
fn changes(old: &MemberView, new: &MemberView) -> Vec<Change> {
    let mut changes = Vec::new();
    let is_verified_otherwise =
        old.reachability != new.reachability && !has_own_event(old) && !has_own_event(new);
    let has_moved = old.endpoints != new.endpoints || old.is_on_this_host != new.is_on_this_host;
    if has_moved || is_verified_otherwise {
        changes.push(Change::Addresses);
    }
    changes.extend(Change::of_knowledge(old.is_record_known, new.is_record_known));
    changes.extend(new.record.changes_since(&old.record));
    changes
}

fn is_unreachable(member: &MemberView) -> bool {
    member.reachability == Reachability::Unreachable
}

/// Returns whether an event other than `Updated` reports the start and the end of a member's
/// reachability.
const fn has_own_event(member: &MemberView) -> bool {
    matches!(member.reachability, Reachability::Unreachable | Reachability::Lossy)
}
