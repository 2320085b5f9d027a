//! Runs sqlx and tokio-postgres against a real Postgres, in a simulation.
//!
//! The searches of correct services have `no_false_alarm` in their names.

mod advisory_lock;
mod bridge;
mod locks;
mod overlap;
mod published;
mod server;
mod services;

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::time::Duration;

use chisme_libc as _;

const URL: &str = "postgres://app:secret@db.prod.svc:6432/shop";

/// Returns the report of a test that fails.
#[track_caller]
fn report_of(test: impl FnOnce()) -> String {
    *catch_unwind(AssertUnwindSafe(test)).expect_err("the test fails").downcast().expect("a text")
}

const fn secs(seconds: u64) -> Duration {
    Duration::from_secs(seconds)
}

const fn millis(milliseconds: u64) -> Duration {
    Duration::from_millis(milliseconds)
}
