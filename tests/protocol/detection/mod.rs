//! Failure detection: failed members are declared down, and healthy members are not.

mod container_crash;
mod dead_host;
mod down_reasons;
mod false_accusations;
mod freeze;
mod killed_process;
mod large_cluster;
mod packet_loss;
mod settings;
mod slow_receiver;
