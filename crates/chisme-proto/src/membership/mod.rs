//! This node's view of the cluster and of itself. All components read it, and only `Node` changes
//! it.

mod address_changes; // updates to a member's endpoints and path
mod address_table; // which of a member's addresses work, and where its services are offered
mod addresses; // compact storage for their addresses
pub(crate) mod admission; // which updates may change the table
mod awaited; // members whose records have not arrived yet
mod churn; // detects mass joins and leaves
mod entry; // one row of the table
mod events; // membership events for the application
mod hash_order; // compact storage for the order of the rows
mod leaves; // the last records of members that have left
mod local_health; // whether this node itself is slow or cut off
mod local_member; // this node's identity and wall clock
mod neighbours; // the gossip overlay
mod peer; // the sender of a datagram
pub(crate) mod readiness; // whether this node has joined its cluster
mod records; // record storage
mod table; // the member table
#[cfg(test)]
mod tests;
mod tombstones; // members that are down or have left
mod view; // a member as the application sees it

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
