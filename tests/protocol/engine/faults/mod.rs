//! Each injected fault has the intended effect and leaves other nodes alone.

mod attacks;
mod clocks;
mod dns;
mod firewalls;
mod fixtures;
mod lifecycle;
mod links;
mod partitions;
mod processes;
