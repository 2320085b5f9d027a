//! Gossip: four independent components that spread updates, records and messages.
//!
//! - `broadcast` pushes new information to the neighbours (`membership::neighbours`).
//! - `anti_entropy` repairs what the broadcast missed.
//! - `transfer` requests and serves records and messages, and reassembles their fragments.
//! - `record_history` stores and applies recent record deltas, and answers record requests.

pub(crate) mod anti_entropy;
pub(crate) mod broadcast;
pub(crate) mod record_history;
pub(crate) mod transfer;
