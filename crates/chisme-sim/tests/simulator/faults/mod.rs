//! Each injected fault has its effect, and leaves other nodes alone.

mod lifecycle;
mod links;
