//! The events and messages that clients follow, and can resume after they reconnect.

pub(crate) mod event_log; // recent membership events
mod member_diff; // turns the node's events into changes that were not reported yet
pub(crate) mod message_log; // recent messages
mod replay_log; // the bounded log behind both
