//! How datagrams reach a member.

pub(crate) mod validation;
