//! The handlers of the agent's own API, by subject. `router` has their paths.

pub(super) mod events;
pub(super) mod keys;
pub(super) mod leaders;
pub(super) mod members;
pub(super) mod messages;
pub(super) mod services;
pub(super) mod status;
pub(super) mod tags;
