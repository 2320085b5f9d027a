//! Whole-node tests that need access to private state. They run on the shared test `network`, to
//! which `harness` adds forged datagrams and the `boundary_checks`.

mod boundary_checks;
mod detection;
mod foca_boundary;
mod groups;
mod harness;
mod joining;
mod keys;
mod leaving;
mod long_life;
#[path = "../../../tests/network/mod.rs"]
mod network;
mod paths;
mod random_steps;
mod receiving;
mod redials;
mod sessions;
