//! Finds, reads, saves and generates cookies. No error or log line shows a cookie.

pub(crate) mod generate;
pub(crate) mod in_use;
pub(super) mod permissions;
pub(crate) mod read;
pub(crate) mod save;
pub(super) mod sources;
#[cfg(test)]
mod tests;
