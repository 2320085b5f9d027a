//! Gossip: four independent components that spread updates, records and messages.
//!
//! | component | subject |
//! |---|---|
//! | `broadcast` | pushes what is new to the neighbours (`membership::neighbours`) |
//! | `anti_entropy` | finds out what the broadcast has missed |
//! | `transfer` | requests records and messages, reassembles their fragments, and sends answers |
//! | `record_history` | keeps and applies the recent deltas of records, and answers requests |

pub(crate) mod anti_entropy;
pub(crate) mod broadcast;
pub(crate) mod record_history;
pub(crate) mod transfer;
