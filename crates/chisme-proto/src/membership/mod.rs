//! This node's view of the cluster and of itself. All components read it, and only `Node` changes
//! it.
//!
//! - `table`, `entry`: the member table and its entries.
//! - `hash_order`, `addresses`: compact storage for the table.
//! - `address_table`: which of a member's addresses work, and where its services are offered.
//! - `address_changes`: updates to a member's endpoints and path.
//! - `admission`: which updates may change the table.
//! - `view`, `events`: member views and membership events for the application.
//! - `records`, `awaited`: record storage, and members whose records have not arrived yet.
//! - `tombstones`: members that are down or have left.
//! - `leaves`: the last records of members that have left.
//! - `neighbours`: the gossip overlay.
//! - `churn`: detection of mass joins and leaves.
//! - `local_member`, `local_health`: this node's identity, health and wall clock.
//! - `readiness`: whether this node has joined its cluster.
//! - `peer`: the sender of a datagram.

mod address_changes;
mod address_table;
mod addresses;
pub(crate) mod admission;
mod awaited;
mod churn;
mod entry;
mod events;
mod hash_order;
mod leaves;
mod local_health;
mod local_member;
mod neighbours;
mod peer;
pub(crate) mod readiness;
mod records;
mod table;
#[cfg(test)]
mod tests;
mod tombstones;
mod view;

pub(crate) use address_table::AddressTable;
pub(crate) use awaited::RECORD_TIMEOUT;
pub(crate) use churn::Churn;
pub(crate) use entry::Entry;
pub(crate) use leaves::LEAVE_TIMEOUT;
pub(crate) use local_health::RunTime;
pub(crate) use local_member::LocalMember;
pub(crate) use neighbours::LIFELINES_PER_NODE;
pub(crate) use peer::Peer;
pub(crate) use table::{Details, Members, StatusChange};
pub(crate) use tombstones::{MIN_TOMBSTONE_AGE, RESTART_WINDOW};
