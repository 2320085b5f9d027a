//! Ends an agent together with the process that has started it, if that process asks for it.

use rustix::process::{Pid, Signal};

/// The environment variable with the process id of the demo. The agent ends when that process ends.
pub(crate) const PARENT_VARIABLE: &str = "CHISME_DEMO_PARENT";

/// Makes the kernel kill this process when its parent ends, if the parent has set [`PARENT_VARIABLE`].
pub(crate) fn die_with_parent() {
    #[cfg(target_os = "linux")]
    if let Ok(parent) = std::env::var(PARENT_VARIABLE) {
        let asked = rustix::process::set_parent_process_death_signal(Some(Signal::KILL));
        // The demo may have ended before.
        let present_parent = rustix::process::getppid().map(Pid::as_raw_pid);
        if asked.is_err() || present_parent != parent.parse().ok() {
            std::process::exit(1);
        }
    }
}
