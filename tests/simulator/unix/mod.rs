//! Tests that need Unix: the harness starts the browser through a shell.

pub(crate) mod page;
mod playground;
