//! Kills an agent started by `chisme demo` when the demo process exits.

use rustix::process::{Pid, Signal};

use super::os;

/// The environment variable through which the demo passes its PID to its agents.
pub(crate) const PARENT_VARIABLE: &str = "CHISME_DEMO_PARENT";

/// Arranges for this process to be killed when its parent exits, if [`PARENT_VARIABLE`] is set.
pub(crate) fn die_with_parent() {
    if let Ok(parent) = std::env::var(PARENT_VARIABLE) {
        let asked = os::signal_on_parent_exit(Signal::KILL);
        // Check the parent's PID, in case the demo exited before the signal was set up.
        let present_parent = rustix::process::getppid().map(Pid::as_raw_pid);
        if asked.is_err() || present_parent != parent.parse().ok() {
            std::process::exit(1);
        }
    }
}
