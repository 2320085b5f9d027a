//! Acts as PID 1 of a container: forwards signals to the agent and reaps orphans.

use std::env;
use std::process::{Command, ExitCode};

use rustix::io::Errno;
use rustix::process::{Pid, Signal, WaitOptions, getpid, kill_process, wait};
use signal_hook::iterator::SignalsInfo;
use signal_hook::iterator::exfiltrator::WithOrigin;

use super::os::disable_core_dumps;

/// The signals that the agent handles. Only these are forwarded, because an unhandled signal could
/// kill the agent before it leaves the cluster.
const AGENT_SIGNALS: [Signal; 3] = [Signal::TERM, Signal::INT, Signal::HUP];

/// If running as PID 1, re-executes this program as a child and reaps orphans until the child
/// exits. Returns the child's exit status, or `None` if this is not PID 1 or the child cannot be
/// started.
pub(crate) fn run_as_init() -> Option<ExitCode> {
    if !getpid().is_init() {
        return None;
    }
    // Disable core dumps in this process too, since its environment or arguments may contain the
    // cookie.
    disable_core_dumps();
    // Install handlers because the kernel drops unhandled signals sent to PID 1.
    let mut received = SignalsInfo::<WithOrigin>::new(AGENT_SIGNALS.map(Signal::as_raw)).ok()?;
    let program = env::current_exe().ok()?;
    let child = Command::new(program).args(env::args_os().skip(1)).spawn().ok()?;
    let child = Pid::from_raw(child.id().cast_signed())?;
    std::thread::spawn(move || {
        for origin in received.forever() {
            let signal = AGENT_SIGNALS.into_iter().find(|one| one.as_raw() == origin.signal);
            // Don't forward a signal that has no sender, such as Ctrl-C. The child receives it
            // directly from the terminal.
            if let (Some(signal), Some(_sender)) = (signal, origin.process) {
                _ = kill_process(child, signal);
            }
        }
    });
    Some(ExitCode::from(wait_for(child)))
}

/// Reaps child processes until `child` exits. Returns its exit code or, as shells do, 128 plus the
/// number of the signal that killed it.
pub(crate) fn wait_for(child: Pid) -> u8 {
    loop {
        let ended = match wait(WaitOptions::empty()) {
            Ok(ended) => ended,
            Err(Errno::INTR) => continue,
            // If SIGCHLD is ignored, the kernel reaps the child and its exit status is lost.
            Err(_) => return 1,
        };
        let Some((_, status)) = ended.filter(|(pid, _)| *pid == child) else { continue };
        let signal = status.terminating_signal().map(|signal| 128 + signal);
        let code = status.exit_status().or(signal);
        return code.and_then(|code| u8::try_from(code).ok()).unwrap_or(1);
    }
}
