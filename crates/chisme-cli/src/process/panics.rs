//! Panic handling: a panic either fails one request or aborts the process.
//!
//! A panic in [`isolate`] or [`isolate_async`] fails only that call. Any other panic aborts the
//! process, because an agent with a dead task or a dead node would still seem to work.
//!
//! Request handlers use `parking_lot` locks, which are not poisoned by a panic.

use std::cell::Cell;
use std::future::poll_fn;
use std::panic::{self, AssertUnwindSafe};
use std::pin::pin;
use std::task::Poll;

#[cfg(panic = "abort")]
compile_error!("build with `panic = \"unwind\"`: otherwise one request can abort the agent");

thread_local! {
    /// Whether this thread is currently inside `isolate`.
    static IS_ISOLATED: Cell<bool> = const { Cell::new(false) };
}

/// The error returned when a request panics. The details are logged.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("this request has triggered a bug in the agent: please report it, with the agent's log")]
pub(crate) struct Panicked;

/// Installs a panic hook that logs isolated panics and aborts the process on any other panic.
pub(crate) fn install_hook() {
    let report = panic::take_hook();
    panic::set_hook(Box::new(move |info| {
        if IS_ISOLATED.get() {
            // Report through the non-blocking log because a direct write to stderr could block.
            tracing::error!("a request has failed because of a bug: {info}");
            return;
        }
        report(info);
        std::process::abort();
    }));
}

/// Runs a request's `work` and turns a panic into an error.
pub(crate) fn isolate<T>(work: impl FnOnce() -> T) -> Result<T, Panicked> {
    let was_isolated = IS_ISOLATED.replace(true);
    let result = panic::catch_unwind(AssertUnwindSafe(work));
    IS_ISOLATED.set(was_isolated);
    result.map_err(|_| Panicked)
}

/// Like [`isolate`], but for a future. Tasks that the future spawns are not isolated.
pub(crate) async fn isolate_async<T>(work: impl Future<Output = T>) -> Result<T, Panicked> {
    let mut work = pin!(work);
    poll_fn(|cx| match isolate(|| work.as_mut().poll(cx)) {
        Ok(poll) => poll.map(Ok),
        Err(panicked) => Poll::Ready(Err(panicked)),
    })
    .await
}

#[cfg(test)]
pub(crate) mod tests {
    use std::os::unix::process::ExitStatusExt;
    use std::process::{Command, Output};
    use std::{env, thread};

    /// The environment variable that marks the re-executed test process.
    const CHILD: &str = "CHISME_TEST_PANICS";

    const SIGABRT: i32 = 6;

    /// Reruns the current test in a child process, which calls `test` under the agent's panic hook.
    fn in_child(test: impl FnOnce()) -> Output {
        if env::var_os(CHILD).is_some() {
            super::install_hook();
            test();
            println!("the process has survived");
            std::process::exit(0);
        }
        let name = thread::current().name().expect("the name of the test").to_owned();
        let mut child = Command::new(env::current_exe().expect("this test runs"));
        child.args(["--exact", &name, "--nocapture"]);
        child.env(CHILD, "1").output().expect("the child process starts")
    }

    /// Asserts that `test` runs to completion under the agent's panic hook.
    #[track_caller]
    pub(crate) fn expect_survival(test: impl FnOnce()) {
        let output = in_child(test);
        let printed = String::from_utf8_lossy(&output.stdout);
        assert!(printed.contains("the process has survived"), "{output:?}");
    }

    #[test]
    fn panic_outside_a_request_aborts_the_process() {
        let output = in_child(|| {
            // Without the hook, the panic would only be an error returned by `join`.
            let node = thread::spawn(|| {
                _ = super::isolate(|| panic!("an earlier request"));
                panic!("a task is dead");
            });
            // Isolating this thread must not prevent the abort on the other thread.
            _ = super::isolate(|| node.join());
        });
        assert_eq!(output.status.signal(), Some(SIGABRT), "{output:?}");
        let reported = String::from_utf8_lossy(&output.stderr);
        assert!(reported.contains("a task is dead"), "{reported}");
    }
}
