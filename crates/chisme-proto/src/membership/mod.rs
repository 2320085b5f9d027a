//! What this node believes about the cluster and about itself.

mod addresses;
pub(crate) mod admission;
mod churn;
mod clock;
mod entry;
mod events;
mod hash_order;
mod local_health;
mod local_member;
mod neighbours;
mod peer;
mod table;
#[cfg(test)]
mod tests;
mod tombstones;

pub(crate) use churn::Churn;
pub(crate) use entry::Entry;
pub(crate) use local_health::{Lateness, long_silence};
pub(crate) use local_member::Me;
pub(crate) use peer::Peer;
pub(crate) use table::{Members, StatusChange};
