//! Network paths to members.
//!
//! - `validation` finds the address at which a member answers.
//! - `address_tests` finds the addresses at which its services are reachable.
//! - `candidates` lists the addresses for both to try.
//! - `mtu` finds the largest datagram size that gets through.

pub(crate) mod address_tests;
pub(crate) mod candidates;
pub(crate) mod mtu;
pub(crate) mod validation;
