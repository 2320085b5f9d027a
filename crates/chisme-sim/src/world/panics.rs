//! Catches panics and attributes them to either a node or the simulator.

use std::cell::{Cell, RefCell};
use std::panic::{self, AssertUnwindSafe, PanicHookInfo};
use std::sync::Once;

thread_local! {
    /// Whether this thread is currently executing node code.
    static IN_NODE: Cell<bool> = const { Cell::new(false) };
    /// The name of the current run, while this thread is inside [`catch`].
    static CURRENT: RefCell<Option<String>> = const { RefCell::new(None) };
    /// The message and location of the last panic.
    static LAST: RefCell<Option<String>> = const { RefCell::new(None) };
}

/// The source of the panic that ended a run.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Cause {
    /// The node under test panicked.
    Node(String),
    /// The simulator or the test panicked.
    Other(String),
}

/// Returns whether [`catch`] handles panics on this thread.
pub(crate) fn are_caught() -> bool {
    CURRENT.with_borrow(Option::is_some)
}

/// Runs `work`, attributing any panic to the node under test.
pub(crate) fn node<T>(work: impl FnOnce() -> T) -> T {
    let outer = IN_NODE.replace(true);
    let result = work();
    // If `work` panics, this reset is skipped. That is how `catch` knows that the panic came from
    // the node.
    IN_NODE.set(outer);
    result
}

/// Runs `work`. Returns the cause if it panicked.
///
/// With `panic = "abort"`, the process prints the run's `name` and aborts instead.
pub(crate) fn catch<T>(name: &str, work: impl FnOnce() -> T) -> Result<T, Cause> {
    install_hook();
    let outer = CURRENT.replace(Some(name.to_owned()));
    let result = panic::catch_unwind(AssertUnwindSafe(work));
    CURRENT.set(outer);
    let in_node = IN_NODE.replace(false);
    if let Ok(value) = result {
        return Ok(value);
    }
    let what = LAST.take().unwrap_or_else(|| "a panic without a message".to_owned());
    Err(if in_node { Cause::Node(what) } else { Cause::Other(what) })
}

/// Installs a panic hook that, inside [`catch`], stores the panic message instead of printing it.
fn install_hook() {
    static INSTALLED: Once = Once::new();
    INSTALLED.call_once(|| {
        let others = panic::take_hook();
        panic::set_hook(Box::new(move |info| {
            let Some(name) = CURRENT.take() else { return others(info) };
            if cfg!(panic = "abort") {
                others(info);
                eprintln!("this was {name}");
                eprintln!("a build with panic = \"unwind\" continues with the other runs");
            }
            CURRENT.set(Some(name));
            LAST.set(Some(describe(info)));
        }));
    });
}

/// Returns the first line of the panic message, with its source location.
fn describe(info: &PanicHookInfo<'_>) -> String {
    let payload = info.payload();
    let said = if let Some(text) = payload.downcast_ref::<String>() {
        text.as_str()
    } else {
        payload.downcast_ref().copied().unwrap_or("a panic without a message")
    };
    let line = said.lines().next().unwrap_or_default();
    match info.location() {
        Some(at) => format!("{line} ({}:{})", at.file(), at.line()),
        None => line.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn panics_are_attributed_to_their_source() {
        let Err(Cause::Node(what)) = catch("a test", || node(|| panic!("in the node"))) else {
            panic!("not the node's");
        };
        assert!(what.starts_with("in the node (") && what.contains("panics.rs:"), "{what}");
        let Err(Cause::Other(what)) = catch("a test", || {
            node(|| ());
            panic!("outside")
        }) else {
            panic!("not the simulator's");
        };
        assert!(what.starts_with("outside ("), "{what}");
    }
}
