//! How membership updates spread.

pub(crate) mod anti_entropy;
pub(crate) mod broadcast;
