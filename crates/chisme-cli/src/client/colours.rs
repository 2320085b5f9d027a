//! Terminal colours for states and events.

use chisme::{MemberState, Reachability};
use chisme_terminal::{Cell, Colour};

use crate::api::events::EventKind;
use crate::api::json::Member;

/// Returns a table cell with a member's state. The cell also notes if the member is busy, lossy or
/// unreachable, or if its record is unknown.
pub(crate) fn member_state(member: &Member) -> Cell {
    let name = member.state.as_str();
    if member.busy {
        return Cell::new(format!("{name}, host responds"), colour_of(name));
    }
    // `Translated` lasts only for a member's first test, and says nothing about its health.
    if let Some(reachability) = &member.reachability
        && reachability != Reachability::Translated.as_str()
    {
        return Cell::new(format!("{name}, {reachability}"), Some(Colour::Yellow));
    }
    if member.state.is_up() && member.record_unknown {
        return Cell::new(format!("{name}, services unknown"), Some(Colour::Yellow));
    }
    if member.state == MemberState::Alive && member.maintenance.is_some() {
        return Cell::new(name, Some(Colour::Grey));
    }
    state(name)
}

/// Returns a colour-coded table cell for a member state or service status.
pub(crate) fn state(state: &str) -> Cell {
    Cell::new(state, colour_of(state))
}

/// Returns the event's name, colour-coded if `has_colours` is set.
pub(crate) fn event(event: &EventKind, has_colours: bool) -> String {
    let name = event.to_string();
    match colour_of(&name) {
        Some(colour) if has_colours => colour.paint(&name),
        _ => name,
    }
}

/// Returns the colour for a state or event name, or `None` for the default colour.
fn colour_of(name: &str) -> Option<Colour> {
    match name {
        "alive" | "up" | "recovered" | "reachable" | "loss_ended" | "reconnected" | "ready"
        | "running" => Some(Colour::Green),
        "suspect" | "busy" | "unreachable" | "starting" | "warning" | "draining" | "refused"
        | "rejected" | "slow" | "lossy" => Some(Colour::Yellow),
        "down" | "failing" | "cut_off" | "name_conflict" => Some(Colour::Red),
        "left" | "paused" => Some(Colour::Grey),
        _ => None,
    }
}
