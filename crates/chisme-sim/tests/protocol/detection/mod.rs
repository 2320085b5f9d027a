//! Failure detection: failed members are declared down, and healthy members are not.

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
