//! Membership events: what the application receives when the view of a member changes.

use crate::{DownCause, Event, MemberState, MemberView, Reachability, Record};

/// Returns the events that lead from one view of a member to the next.
pub(super) fn events(old: Option<MemberView>, new: MemberView) -> Vec<Event> {
    let Some(old) = old else { return events_of_arrival(new) };
    if old.session != new.session {
        // Another process has the name now.
        let mut events = Vec::new();
        if old.state.is_up() {
            events.push(Event::Down(MemberView {
                state: MemberState::Down,
                is_busy: false,
                reachability: Reachability::default(),
                down_cause: Some(DownCause::restarted()),
                since: new.since,
                record: Record::nothing(),
                ..old
            }));
        }
        events.extend(events_of_arrival(new));
        return events;
    }
    if old.state.is_up() {
        return events_after_up(&old, new);
    }
    if old.state == MemberState::Down && new.state == MemberState::Left {
        // A user has said that it will not return.
        return vec![Event::Left(new)];
    }
    events_of_arrival(new)
}

/// Returns the events of a process that was not up before.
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

/// Returns the events of a process that was up before.
fn events_after_up(old: &MemberView, new: MemberView) -> Vec<Event> {
    match new.state {
        MemberState::Down => return vec![Event::Down(new)],
        MemberState::Left => return vec![Event::Left(new)],
        MemberState::Alive | MemberState::Suspect => {}
    }
    let mut events = Vec::new();
    let changed = MemberView { state: old.state, ..new.clone() };
    if old.endpoints != new.endpoints {
        events.push(Event::Updated(changed.clone()));
    }
    match (old.reachability, new.reachability) {
        (before, now) if before == now => {}
        (_, Reachability::Unreachable) => events.push(Event::Unreachable(changed)),
        (Reachability::Unreachable, _) => events.push(Event::Reachable(changed)),
        _ if events.is_empty() => events.push(Event::Updated(changed)),
        _ => {}
    }
    match (old.state, new.state) {
        (MemberState::Alive, MemberState::Suspect) => events.push(Event::Suspect(new)),
        (MemberState::Suspect, MemberState::Alive) => events.push(Event::Recovered(new)),
        _ => {}
    }
    events
}
