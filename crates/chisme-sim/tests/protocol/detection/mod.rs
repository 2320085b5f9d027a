//! Failure detection: members that have failed are declared down, and no others.

mod crash;
mod down_reasons;
mod false_accusations;
mod flapping;
mod freeze;
mod killed_process;
mod packet_loss;
mod settings;
mod slow_receiver;
mod third_party_suspicion;
