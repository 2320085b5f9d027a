//! Network paths to members, in three independent components. `validation` finds the address at which a member answers,
//! `reachability` schedules that check for members with services, and `mtu` finds the largest datagram that arrives.

pub(crate) mod mtu;
pub(crate) mod reachability;
pub(crate) mod validation;
