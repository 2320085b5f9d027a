//! Networks as people have them: several interfaces, VPNs, NAT, firewalls and virtual addresses.
//!
//! No agent has a flag for its network, unless the name of the test says so.

mod address_change;
mod firewalls;
mod fixtures;
mod mtu;
mod multihoming;
mod nat;
mod service_addresses;
mod virtual_ip;
