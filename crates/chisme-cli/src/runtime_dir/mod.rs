//! The per-user directory with the control sockets of the agents. This module does not know the protocol of the sockets.
//!
//! Each agent has two files: `NAME.sock`, its control socket, and `NAME.json`, its description. If the socket refuses
//! connections, the agent is dead and both files are removed. `NAME.services.saved` is for its next
//! start.

pub(crate) mod claim;
pub(crate) mod directory;
pub(crate) mod location;
mod lookup;
mod no_agent_hint;
pub(crate) mod node_file;
mod running_agents;
#[cfg(test)]
mod tests;
