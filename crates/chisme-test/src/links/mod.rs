//! The in-memory network. `hosts` maps names and addresses to hosts, `state` adds ports and faults,
//! `port` attaches a node, and `lifeline` simulates the node's idle TCP connections.

pub(crate) mod clock;
pub(crate) mod hosts;
mod lifeline;
pub(crate) mod port;
pub(crate) mod state;
