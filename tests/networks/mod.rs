//! Networks as people have them: several interfaces, VPNs, NAT, firewalls and virtual addresses.
//!
//! No agent has a flag for its network, unless the name of the test says so.

mod address_change;
mod multihoming;
