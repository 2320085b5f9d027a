//! How datagrams reach a member.

pub(crate) mod mtu;
pub(crate) mod validation;
