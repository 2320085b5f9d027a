//! Gossip: four independent components that spread updates, records and messages.

pub(crate) mod anti_entropy; // repairs what the broadcast missed
pub(crate) mod broadcast; // pushes new information to the neighbours
pub(crate) mod record_history; // stores and applies record deltas, and answers requests
pub(crate) mod transfer; // requests and serves records and messages, in fragments
