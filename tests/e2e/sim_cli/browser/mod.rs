//! Tests that need Chromium. They also need Unix, because the harness starts it through a shell.

mod detection;
mod outages;
pub(crate) mod page;
mod playground;
