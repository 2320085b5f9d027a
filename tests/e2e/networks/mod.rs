//! Real-world network setups: multiple interfaces, VPNs, NAT, firewalls and virtual IPs.
//!
//! Most agents run without `--bind` or `--advertise`, to test automatic address selection.

mod address_change;
mod firewalls;
mod fixtures;
mod multihoming;
mod nat;
mod one_port;
mod service_addresses;
