//! The in-memory network. `hosts` maps names and addresses to hosts, `state` adds ports and faults,
//! `port` attaches a node, and `lifeline` simulates the node's idle TCP connections.

pub(super) mod clock;
pub(super) mod hosts;
mod lifeline;
pub(super) mod port;
pub(super) mod state;
