//! The colours of states and events.

use chisme::{Member, Reachability};
use chisme_terminal::{Cell, Colour};

use crate::api::events::EventKind;

/// Returns a cell with the state of a member, and whether it is busy, unreachable or without its
/// record.
pub(crate) fn member_state(member: &Member) -> Cell {
    let name = member.state.as_str();
    if member.is_busy {
        return Cell::new(format!("{name}, busy"), colour_of(name));
    }
    if member.reachability != Reachability::Reachable {
        return Cell::new(format!("{name}, {}", member.reachability), Some(Colour::Yellow));
    }
    if member.state.is_up() && !member.is_record_known {
        return Cell::new(format!("{name}, record unknown"), Some(Colour::Yellow));
    }
    state(name)
}

/// Returns a cell with a state, in the colour of that state.
pub(crate) fn state(state: &str) -> Cell {
    Cell::new(state, colour_of(state))
}

/// Returns the name of an event in the colour of that event.
pub(crate) fn event(event: &EventKind, has_colours: bool) -> String {
    let name = event.to_string();
    match colour_of(&name) {
        Some(colour) if has_colours => colour.paint(&name),
        _ => name,
    }
}

/// Returns the colour for the name of a state or an event. Neutral ones have none.
fn colour_of(name: &str) -> Option<Colour> {
    match name {
        "alive" | "up" | "recovered" | "reachable" | "reconnected" | "ready" | "running" => {
            Some(Colour::Green)
        }
        "suspect" | "busy" | "unreachable" | "starting" | "warning" | "draining" | "refused"
        | "rejected" => Some(Colour::Yellow),
        "down" | "failing" | "cut_off" | "name_conflict" => Some(Colour::Red),
        "left" | "paused" => Some(Colour::Grey),
        _ => None,
    }
}
