//! Whole-node tests that need access to private state. `harness` runs the nodes and calls
//! `boundary_checks` after each input.

mod boundary_checks;
mod detection;
mod foca_boundary;
mod groups;
mod harness;
mod joining;
mod keys;
mod paths;
mod random_steps;
mod sessions;
