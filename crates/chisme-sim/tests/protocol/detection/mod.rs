//! Failure detection: members that have failed are declared down, and no others.

mod crash;
mod false_accusations;
mod freeze;
mod killed_process;
mod slow_receiver;
mod third_party_suspicion;
