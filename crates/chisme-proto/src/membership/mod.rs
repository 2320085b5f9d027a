//! This node's view of the cluster and of itself. All components read it, and only `Node` changes it.
//!
//! | file | subject |
//! |---|---|
//! | `table`, `entry` | the member table, and one member in it; `hash_order` and `addresses` store them compactly |
//! | `address_table` | which addresses of a member answer, and where its services are offered |
//! | `admission` | which updates may change the table |
//! | `events` | membership events for the application |
//! | `records`, `awaited` | records and their memory, and the members that wait for theirs |
//! | `tombstones` | members that are down or have left |
//! | `neighbours` | the gossip overlay |
//! | `churn` | whether many members join or leave at present |
//! | `local_member`, `local_health`, `clock` | this node, whether a fault is on its own side, and its time of day |
//! | `peer` | the sender of a datagram |

mod address_table;
mod addresses;
pub(crate) mod admission;
mod awaited;
mod churn;
mod clock;
mod entry;
mod events;
mod hash_order;
mod local_health;
mod local_member;
mod neighbours;
mod peer;
mod records;
mod table;
#[cfg(test)]
mod tests;
mod tombstones;

pub(crate) use address_table::AddressTable;
pub(crate) use awaited::RECORD_TIMEOUT;
pub(crate) use churn::Churn;
pub(crate) use entry::Entry;
pub(crate) use local_health::RunTime;
pub(crate) use local_member::{LocalMember, SyncState};
pub(crate) use peer::Peer;
pub(crate) use table::{Details, Members, StatusChange};
pub(crate) use tombstones::RESTART_WINDOW;
