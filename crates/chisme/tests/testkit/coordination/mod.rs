//! Leaders and owners of keys. With `--nocapture`, the tests print their figures.
//!
//! `COORDINATION_SEEDS=1000` sets the number of seeds of the tests that have several.

mod api;
mod lab;
mod leaders;
mod owners;
mod random_faults;
