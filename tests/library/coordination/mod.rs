//! Tests leader election and key ownership. Run with `--nocapture` to see the measurements.
//!
//! `.ci/nightly leaders` runs the randomised tests with 1,000 seeds.

mod api;
mod excess;
mod key_guards;
mod lab;
mod leaders;
mod lease_changes;
mod owners;
mod random_faults;
mod requests;
mod rollouts;
mod split_brain;
