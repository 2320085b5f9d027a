//! Network paths to members.

pub(crate) mod candidates; // lists the addresses to try
pub(crate) mod mtu; // finds the largest datagram size that gets through
pub(crate) mod reachability; // tests at which addresses a member's services are reachable
pub(crate) mod validation; // finds the address at which a member answers
