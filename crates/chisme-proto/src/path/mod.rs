//! How datagrams reach a member. `validation` finds the address at which a member answers,
//! `address_tests` tests where its services can be reached, and `mtu` finds the largest datagram
//! that arrives. The first two take their addresses from `candidates`.

pub(crate) mod address_tests;
pub(crate) mod candidates;
pub(crate) mod mtu;
pub(crate) mod validation;
