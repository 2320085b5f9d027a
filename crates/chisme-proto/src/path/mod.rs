//! How datagrams reach a member. `validation` finds the address at which it answers, `reachability` schedules that for members
//! with services, and `mtu` finds the longest datagram that arrives. They are three components, which do not know each other.

pub(crate) mod mtu;
pub(crate) mod reachability;
pub(crate) mod validation;
