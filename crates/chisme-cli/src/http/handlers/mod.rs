//! Handlers for the agent's native API, grouped by subject. `router` maps paths to them.

pub(super) mod events;
pub(super) mod keys;
pub(super) mod leaders;
pub(crate) mod members;
pub(super) mod messages;
pub(super) mod reload;
pub(super) mod services;
pub(super) mod status;
pub(super) mod tags;
