//! How membership updates spread. `broadcast` pushes each update to the neighbours and to random members, and
//! `anti_entropy` repairs what that has missed. They are two components, which do not know each other.
//!
//! `membership::neighbours` has the overlay, because records and messages use it too.

pub(crate) mod anti_entropy;
pub(crate) mod broadcast;
