//! How datagrams reach a member. `validation` finds the address at which it answers, and `mtu` the longest datagram that
//! arrives. They are two components, which do not know each other.

pub(crate) mod mtu;
pub(crate) mod validation;
