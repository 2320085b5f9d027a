//! Tests leader election and key ownership. Run with `--nocapture` to see the measurements.
//!
//! Set `COORDINATION_SEEDS` to change the number of random seeds in the randomised tests.

mod api;
mod lab;
mod leaders;
mod owners;
mod random_faults;
