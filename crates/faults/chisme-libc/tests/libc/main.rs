//! Tests ordinary code in a simulation, and beside one. `.ci/nightly faults` also runs these tests
//! under valgrind, and those in `crates/faults/tests/clients` with real clients.

#![cfg(all(target_os = "linux", target_env = "gnu", not(chisme_portable)))]

mod blocking;
mod clocks;
mod dead_connections;
mod escapes;
mod files;
mod neighbours;
mod postgres;
mod real_tcp;
mod service;
mod sockets;
mod udp;

use std::fmt::Debug;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::process::Command;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use chisme_faults::{Process, Result, Simulation, replay};
use chisme_libc as _;

/// The environment variable that tells a test that it runs in a program of its own.
const ALONE: &str = "CHISME_TEST_ALONE";

/// Runs `main` as the only process, and returns its result.
fn simulate<T: Send + 'static>(
    rng_seed: u64,
    main: impl AsyncFn(Process) -> Result<T> + Copy + Sync + 'static,
) -> T {
    let result = Arc::new(Mutex::new(None));
    let system = |sim: &mut Simulation| {
        let result = Arc::clone(&result);
        sim.client("a", async move |process| {
            let value = main(process).await?;
            *result.lock()? = Some(value);
            Ok(())
        });
    };
    replay(system, rng_seed, &[]);
    result.lock().expect("no task panics").take().expect("the process has returned")
}

/// Checks that the result of `main` is the same in each run with one seed.
#[track_caller]
fn expect_repeats<T: Debug + PartialEq + Send + 'static>(
    main: impl AsyncFn(Process) -> Result<T> + Copy + Sync + 'static,
) -> T {
    let first = simulate(1, main);
    for _ in 0..4 {
        assert_eq!(simulate(1, main), first);
    }
    first
}

/// Checks a time that is exact apart from the microsecond of each poll, and from tokio rounding
/// each timer up to a millisecond.
#[track_caller]
fn expect_about(actual: Duration, expected: Duration) {
    let range = expected..expected + Duration::from_millis(5);
    assert!(range.contains(&actual), "{actual:?} is not about {expected:?}");
}

/// Returns the report of a test that fails.
#[track_caller]
fn report_of(test: impl FnOnce()) -> String {
    let payload = catch_unwind(AssertUnwindSafe(test)).expect_err("the test fails");
    *payload.downcast().expect("a text")
}

/// Returns a command that runs the calling test in a new program, or `None` in that program.
fn in_own_program() -> Option<Command> {
    if std::env::var_os(ALONE).is_some() {
        return None;
    }
    let thread = std::thread::current();
    let mut command = Command::new(std::env::current_exe().expect("a test program"));
    command.args(["--include-ignored", "--exact", thread.name().expect("a test has a name")]);
    command.env(ALONE, "1");
    Some(command)
}
