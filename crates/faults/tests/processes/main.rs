//! Tests simulated processes, their TCP, and the search for faults.
//!
//! The searches of correct services have `no_false_alarm` in their names. They run with a few
//! random seeds, and with 1,000 in `.ci/nightly faults`.

mod callers;
mod everyday;
mod grpc;
mod http;
mod lifecycle;
mod panics;
mod quota;
mod replicas;
mod restarts;
mod search;
mod segments;
mod tcp;
mod tcp_script;
mod wallet;

use std::panic::{AssertUnwindSafe, catch_unwind};

use chisme::{Cluster, StartError};
use chisme_faults::Process;

/// Starts a node as in production, with the name of its service as the seed.
async fn join(process: &Process, service: &str) -> Result<Cluster, StartError> {
    let builder = Cluster::builder(format!("{service}@{}", process.name()));
    builder.cookie(chisme_faults::cookie()).seed(service).start().await
}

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
