//! Tests that need Unix: the harness starts the browser through a shell.

mod detection;
mod outages;
pub(crate) mod page;
mod playground;
