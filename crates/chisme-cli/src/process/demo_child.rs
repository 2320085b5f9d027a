//! Kills an agent started by `chisme demo` when the demo process exits.

use rustix::process::{Pid, Signal};

use super::os;

/// The environment variable with the process id of the demo. The agent ends when that process ends.
pub(crate) const PARENT_VARIABLE: &str = "CHISME_DEMO_PARENT";

/// Kills this process when its parent ends, if the parent has set [`PARENT_VARIABLE`].
pub(crate) fn die_with_parent() {
    if let Ok(parent) = std::env::var(PARENT_VARIABLE) {
        let asked = os::signal_on_parent_exit(Signal::KILL);
        // The demo may have ended before.
        let present_parent = rustix::process::getppid().map(Pid::as_raw_pid);
        if asked.is_err() || present_parent != parent.parse().ok() {
            std::process::exit(1);
        }
    }
}
