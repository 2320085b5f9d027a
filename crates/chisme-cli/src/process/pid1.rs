//! Acts as PID 1 of a container: forwards signals to the agent, and reaps orphans.

use std::env;
use std::process::{Command, ExitCode};

use rustix::io::Errno;
use rustix::process::{Pid, Signal, WaitOptions, getpid, kill_process, wait};
use signal_hook::iterator::SignalsInfo;
use signal_hook::iterator::exfiltrator::WithOrigin;

use super::os::disable_core_dumps;

/// The signals for which an agent has a handler. Others would end it without a leave.
const AGENT_SIGNALS: [Signal; 3] = [Signal::TERM, Signal::INT, Signal::HUP];

/// If this is process 1, starts the same program as a child, and collects orphans until the child has ended. Returns its
/// exit status then. Returns none in any other process, and if there can be no child.
pub(crate) fn run_as_init() -> Option<ExitCode> {
    if !getpid().is_init() {
        return None;
    }
    // The cookie may be among its variables and arguments.
    disable_core_dumps();
    // The kernel ignores signals to process 1 for which it has no handler.
    let mut received = SignalsInfo::<WithOrigin>::new(AGENT_SIGNALS.map(Signal::as_raw)).ok()?;
    let program = env::current_exe().ok()?;
    let child = Command::new(program).args(env::args_os().skip(1)).spawn().ok()?;
    let child = Pid::from_raw(child.id().cast_signed())?;
    std::thread::spawn(move || {
        for origin in received.forever() {
            let signal = AGENT_SIGNALS.into_iter().find(|one| one.as_raw() == origin.signal);
            // Ctrl-C has no sender. The terminal sends it to the child as well.
            if let (Some(signal), Some(_sender)) = (signal, origin.process) {
                _ = kill_process(child, signal);
            }
        }
    });
    Some(ExitCode::from(wait_for(child)))
}

/// Collects all processes that end, until this child has. Returns its exit status, or 128 and the number of the signal that
/// has ended it, as shells do.
pub(crate) fn wait_for(child: Pid) -> u8 {
    loop {
        let ended = match wait(WaitOptions::empty()) {
            Ok(ended) => ended,
            Err(Errno::INTR) => continue,
            // The kernel has collected the child, because SIGCHLD is ignored.
            Err(_) => return 1,
        };
        let Some((_, status)) = ended.filter(|(pid, _)| *pid == child) else { continue };
        let signal = status.terminating_signal().map(|signal| 128 + signal);
        let code = status.exit_status().or(signal);
        return code.and_then(|code| u8::try_from(code).ok()).unwrap_or(1);
    }
}
