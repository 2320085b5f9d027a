//! Tests simulated processes, their TCP, and the search for faults.
//!
//! The searches of correct services have `no_false_alarm` in their names. They run with a few
//! random seeds, and with 1,000 in `.ci/nightly faults`.

mod everyday;
mod grpc;
mod http;
mod lifecycle;
mod panics;
mod replicas;
mod restarts;
mod search;
mod segments;
mod tcp;
mod wallet;

use std::panic::{AssertUnwindSafe, catch_unwind};

use chisme_faults_tests::join;

/// Checks that `test` panics with a message that contains `expected`.
#[track_caller]
fn expect_panic(expected: &str, test: impl FnOnce()) {
    let payload = catch_unwind(AssertUnwindSafe(test)).expect_err("the test fails");
    let message = match payload.downcast_ref::<String>() {
        Some(text) => text,
        None => *payload.downcast_ref::<&str>().expect("a text"),
    };
    assert!(message.contains(expected), "{message}");
}
